import type { JSX } from "preact";

export function Facts({ facts }: { facts: Record<string, string> }): JSX.Element {
  return <dl class="table-facts">{Object.entries(facts).map(([name, text]) => <div key={name}><dt>{name}</dt><dd>{text}</dd></div>)}</dl>;
}
