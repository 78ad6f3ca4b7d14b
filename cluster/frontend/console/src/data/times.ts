/** The times of jobs and claims, for which fractions of a second are noise. */

export const clock = (ms: number): string => `${new Date(ms).toISOString().slice(0, 19).replace("T", " ")} UTC`;

const UNITS = [["d", 86_400], ["h", 3600], ["min", 60], ["s", 1]] as const;

/** The two largest units, such as "2 h 5 min". */
export function span(ms: number): string {
  let rest = Math.max(0, Math.round(ms / 1000));
  const parts = UNITS.map(([unit, seconds]) => {
    const whole = Math.floor(rest / seconds);
    rest %= seconds;
    return whole > 0 ? `${whole} ${unit}` : "";
  });
  const first = parts.findIndex(Boolean);
  return first < 0 ? "0 s" : parts.slice(first, first + 2).join(" ").trim();
}
