import { useLayoutEffect, useRef, useState } from "preact/hooks";

/**
 * A value that notifies its subscribers when it is replaced. The value itself is never modified in place.
 * @template T
 */
export class Observable {
  /** @type {Set<() => void>} */
  #subscribers = new Set();
  #value;

  /** @param {T} value */
  constructor(value) {
    this.#value = value;
  }

  get value() {
    return this.#value;
  }

  /** @param {T} value */
  set(value) {
    if (Object.is(value, this.#value)) return;
    this.#value = value;
    for (const subscriber of [...this.#subscribers]) subscriber();
  }

  /**
   * @param {() => void} subscriber
   * @returns {() => void} a function that ends the subscription
   */
  subscribe(subscriber) {
    this.#subscribers.add(subscriber);
    return () => this.#subscribers.delete(subscriber);
  }
}

/**
 * Returns a part of the value, and renders the component again only when that part changes.
 * @template T, S
 * @param {Observable<T>} observable
 * @param {(value: T) => S} select
 */
export function useSelected(observable, select) {
  const [, setRenders] = useState(0);
  const selected = select(observable.value);
  const latest = useRef({ select, selected });
  latest.current = { select, selected };
  useLayoutEffect(() => {
    const check = () => {
      if (!Object.is(latest.current.select(observable.value), latest.current.selected)) setRenders((n) => n + 1);
    };
    check();
    return observable.subscribe(check);
  }, [observable]);
  return selected;
}

/**
 * Returns the value, and renders the component again when it changes.
 * @template T
 * @param {Observable<T>} observable
 */
export function useObservable(observable) {
  return useSelected(observable, (value) => value);
}
