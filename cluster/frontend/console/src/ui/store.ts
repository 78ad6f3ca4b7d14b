import { useLayoutEffect, useState } from "preact/hooks";
import { keep, kept, whenKept } from "./kept";

/** A value that components follow. One with a name is kept over visits, and is the same in all tabs of the browser. */
export class Store<T> {
  private readonly followers = new Set<() => void>();

  constructor(
    private value: T,
    private readonly name?: string,
  ) {
    if (!name) return;
    this.value = (kept(name) ?? value) as T;
    whenKept((changed, now) => changed === name && now !== null && this.take(now as T));
  }

  get(): T {
    return this.value;
  }

  set(value: T): void {
    if (Object.is(value, this.value)) return;
    if (this.name) keep(this.name, value);
    this.take(value);
  }

  use(): T {
    const [, again] = useState({});
    // At once: a change between what is drawn and who follows would never be seen.
    useLayoutEffect(() => {
      const follower = () => again({});
      this.followers.add(follower);
      return () => void this.followers.delete(follower);
    }, [this]);
    return this.value;
  }

  private take(value: T): void {
    this.value = value;
    this.followers.forEach((follower) => follower());
  }
}
