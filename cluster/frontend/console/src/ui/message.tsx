import type { JSX } from "preact";

/** A message of the server, which puts names and commands between backticks. */
export function Message({ text }: { text: string }): JSX.Element {
  return <>{text.split(/`([^`]+)`/).map((part, i) => (i % 2 === 1 ? <code key={i} class="quoted">{part}</code> : part))}</>;
}
