/** What a module finds in a browser and not in Node: events of the window, and what the browser keeps. */
const events = new EventTarget();

function storage() {
  const values = new Map<string, string>();
  const methods = {
    getItem: (key: string) => values.get(key) ?? null,
    setItem: (key: string, value: string) => void values.set(key, value),
    removeItem: (key: string) => void values.delete(key),
  };
  return new Proxy(methods, { ownKeys: () => [...values.keys()], getOwnPropertyDescriptor: () => ({ enumerable: true, configurable: true }) });
}

const given = { addEventListener: events.addEventListener.bind(events), dispatchEvent: events.dispatchEvent.bind(events), localStorage: storage(), sessionStorage: storage() };
for (const [name, value] of Object.entries(given)) Object.defineProperty(globalThis, name, { value });
