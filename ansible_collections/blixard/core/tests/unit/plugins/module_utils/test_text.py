# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import (
    brief_line,
    megabytes,
    mib,
    string_map,
)


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("128", 128),
        (128, 128),
        ("512MiB", 512),
        ("2 GiB", 2048),
        ("1.5gib", 1536),
        ("1TiB", 1 << 20),
    ],
)
def test_sizes(text, size):
    assert mib("memory", text) == size


@pytest.mark.parametrize("text", ["", "2X", "2GB", "-1", "1e3", "0.5", "1,5GiB", "2GiB x"])
def test_what_is_no_size(text):
    with pytest.raises(ApiError) as caught:
        mib("memory", text)
    assert caught.value.field == "memory"
    assert repr(text) in str(caught.value)


def test_numbers_become_texts_and_nothing_else_does():
    assert string_map("labels", {"a": 1, 2: "b", "c": 1.5}) == {"a": "1", "2": "b", "c": "1.5"}
    assert string_map("labels", None) == {}
    for value in (True, None, [], {}):
        with pytest.raises(ApiError, match="quote it"):
            string_map("labels", {"a": value})


def test_console_lines_lose_their_controls_and_their_length():
    assert brief_line("\x1b[1;32mOK\x1b[0m\x1b7 \x07done\r\n") == "OK  done"
    assert len(brief_line("x" * 500)) == 100


def test_decimal_sizes():
    assert megabytes(13200000) == "13.2 MB"
    assert megabytes(4100) == "4.1 kB"
