import type { JSX } from "preact";

export function toneOf(status: string): string {
  if (/^(done|pass|passed|consuming|stoppable)$/i.test(status)) return "health-good";
  if (/^(fail|failed|halted|suspended|error|stalled|unreachable|unassigned)$/i.test(status)) return "health-bad";
  return /^(warn|paused|lagging|inconclusive|skipped)$/i.test(status) ? "health-warn" : "muted";
}

export function Status({ value }: { value: string }): JSX.Element {
  return <strong class={toneOf(value)}>{value.toLowerCase()}</strong>;
}
