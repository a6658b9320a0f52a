CREATE TABLE done (n integer PRIMARY KEY, note text NOT NULL);
CREATE TABLE accounts (id integer PRIMARY KEY, balance bigint NOT NULL, filler text NOT NULL);
WITH RECURSIVE ids (id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM ids WHERE id < 999)
INSERT INTO accounts SELECT id, 0, '' FROM ids;
