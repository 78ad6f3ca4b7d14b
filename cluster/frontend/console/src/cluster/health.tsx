import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import { Refused } from "../data/http";
import { degraded, version } from "../data/node";
import { useLoaded } from "../ui/load";
import { link } from "../ui/route";
import { latestStatus, refreshStatusOlderThan } from "./status";
import { healthWarning } from "./warning";

const REFRESH_MS = 10_000;

/** The cluster's health in the sidebar. */
export function Health(): JSX.Element {
  // A user who may not read the status is refused once, instead of every few seconds.
  const forbidden = useRef(false);
  const refresh = (): Promise<unknown> => refreshStatusOlderThan(REFRESH_MS).catch((error: unknown) => (forbidden.current = error instanceof Refused && error.status === 403));
  const { value, error } = useLoaded(async () => {
    const [release, unready] = await Promise.all([version(), degraded(), forbidden.current || refresh()]);
    return { release, unready };
  }, "health", REFRESH_MS);
  const warning = healthWarning(latestStatus.use(), value?.unready);
  if (error) return <p class="health bad" role="status">No answer</p>;
  if (warning) return <p class="health warn" role="status" title={warning.detail}><a href={link(warning.page)}>{warning.text}</a></p>;
  return <p class="health" role="status">{value ? `Serving · ${value.release}` : "…"}</p>;
}
