import { count } from "../data/format";
import { shown } from "./columns";
import "./zone_map.css";

export interface Zone {
  name: string;
  rows: number;
  min: string | undefined;
  max: string | undefined;
  from: number;
  to: number;
}

/** Lines that fit a glance; more segments make thinner ones. */
const HEIGHT = 240;

/** A line for each segment from its least to its greatest value. Where few lines are above each other, a filter reads few segments. */
export function ZoneMap({ zones, type }: { zones: Zone[]; type: string }) {
  const known = zones.filter((zone) => Number.isFinite(zone.from) && Number.isFinite(zone.to));
  if (known.length === 0) return <p class="muted zone-none">The segments say no least and greatest value of this column.</p>;
  const low = known.reduce((min, zone) => Math.min(min, zone.from), Infinity);
  const high = known.reduce((max, zone) => Math.max(max, zone.to), -Infinity);
  const width = high - low || 1;
  const ordered = known.toSorted((a, b) => a.from - b.from || a.to - b.to);
  const row = Math.max(1, Math.min(16, HEIGHT / ordered.length));
  const part = (at: number) => (1000 * (at - low)) / width;
  const share = ordered.reduce((sum, zone) => sum + (zone.to - zone.from) / width, 0) / ordered.length;
  const first = ordered.find((zone) => zone.from === low);
  const last = ordered.find((zone) => zone.to === high);
  return (
    <figure class="zone-map">
      <svg viewBox={`0 0 1000 ${row * ordered.length}`} preserveAspectRatio="none" height={row * ordered.length} role="img" aria-label={`Ranges of ${ordered.length} segments`}>
        {ordered.map((zone, i) => (
          <rect key={zone.name} x={part(zone.from)} width={Math.max(1.5, part(zone.to) - part(zone.from))} y={i * row + row * 0.12} height={row * 0.76}>
            <title>{`${zone.name}: ${shown(zone.min, type)} – ${shown(zone.max, type)}, ${count(zone.rows)} rows`}</title>
          </rect>
        ))}
      </svg>
      <figcaption>
        <span>{shown(first?.min, type)}</span>
        <span class="muted">{verdict(ordered.length, share)}</span>
        <span>{shown(last?.max, type)}</span>
      </figcaption>
    </figure>
  );
}

function verdict(segments: number, share: number): string {
  if (segments === 1) return "one segment";
  const read = Math.max(1, Math.round(segments * share));
  return read >= segments * 0.8 ? "a filter on one value reads nearly every segment" : `a filter on one value reads about ${read} of ${segments} segments`;
}
