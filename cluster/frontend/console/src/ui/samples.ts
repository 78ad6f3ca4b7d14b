import { useEffect, useState } from "preact/hooks";
import { Refused } from "../data/http";
import { metrics } from "../data/node";
import { useLoaded } from "./load";

export interface Sample {
  at: number;
  values: Map<string, number>;
}

/** They outlive the page that took them. */
let kept: Sample[] = [];

/** Null for a user who may not read the metrics. */
async function sample(): Promise<Sample | null> {
  try {
    return { at: performance.now(), values: await metrics() };
  } catch (problem) {
    if (problem instanceof Refused && problem.status === 403) return null;
    throw problem;
  }
}

/** The node's figures, each second, for the last minute. */
export function useSamples(): { samples: Sample[]; error: string | undefined; forbidden: boolean } {
  const [, shown] = useState(0);
  const { value, error } = useLoaded(sample, "metrics", 1000);
  useEffect(() => {
    if (!value) return;
    kept = [...kept.slice(-60), value];
    shown(value.at);
  }, [value]);
  return { samples: kept, error, forbidden: value === null };
}

/** How much a counter grew in each second. */
export function rates(samples: Sample[], name: string): number[] {
  return samples.slice(1).map((sample, i) => {
    const before = samples[i]!;
    const grown = (sample.values.get(name) ?? 0) - (before.values.get(name) ?? 0);
    return Math.max(0, grown) / ((sample.at - before.at) / 1000);
  });
}
