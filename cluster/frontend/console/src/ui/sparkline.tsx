import "./sparkline.css";

/** The last values as a filled line; `top` is the value of the upper edge. */
export function Sparkline({ values, top, length = 60, label }: { values: number[]; top?: number; length?: number; label: string }) {
  const highest = top ?? Math.max(1e-9, ...values) * 1.1;
  const shown = values.slice(-length);
  const points = shown.map((value, i) => `${length - shown.length + i},${(40 - (38 * Math.min(value, highest)) / highest).toFixed(2)}`);
  return (
    <svg class="sparkline" viewBox={`0 0 ${length - 1} 40`} preserveAspectRatio="none" role="img" aria-label={label}>
      {points.length > 1 && (
        <>
          <path class="area" d={`M${length - shown.length},40L${points.join("L")}L${length - 1},40Z`} />
          <path class="line" d={`M${points.join("L")}`} />
        </>
      )}
    </svg>
  );
}
