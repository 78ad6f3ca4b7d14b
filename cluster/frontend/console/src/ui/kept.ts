/** What the browser keeps over visits. A storage that is full or forbidden costs the memory of a value, not the page. */

const PREFIX = "gamay.";

/** All tabs of the browser share the one; the other is a tab's own, until it is closed. */
type Area = "localStorage" | "sessionStorage";

/** Null where nothing is kept. */
export function kept(name: string, area: Area = "localStorage"): unknown {
  try {
    return JSON.parse(globalThis[area].getItem(PREFIX + name) ?? "null");
  } catch {
    return null;
  }
}

export function keep(name: string, value: unknown, area: Area = "localStorage"): void {
  try {
    globalThis[area].setItem(PREFIX + name, JSON.stringify(value));
  } catch {
    // See above.
  }
}

export function forget(name: string): void {
  try {
    localStorage.removeItem(PREFIX + name);
  } catch {
    // See above.
  }
}

/** All values whose names begin so. */
export function keptUnder(beginning: string): unknown[] {
  try {
    const keys = Object.keys(localStorage).filter((key) => key.startsWith(PREFIX + beginning));
    return keys.map((key) => kept(key.slice(PREFIX.length))).filter((value) => value !== null);
  } catch {
    return [];
  }
}

/** Tells what another tab keeps; null is what it forgot. */
export function whenKept(act: (name: string, value: unknown) => void): void {
  addEventListener("storage", ({ key, newValue }) => {
    if (key?.startsWith(PREFIX)) act(key.slice(PREFIX.length), JSON.parse(newValue ?? "null"));
  });
}
