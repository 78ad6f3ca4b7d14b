import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { count, time as timeText } from "../data/format";
import { LINES, type Drawn, type Series } from "./choose_chart";

export interface LinesProps extends Drawn {
  time: boolean;
  /** The name of the column below. */
  by: string;
}

export function Lines({ x, series, left, together, averaged, time, by }: LinesProps) {
  const host = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const element = host.current;
    if (!element) return;
    let plot: uPlot | undefined;
    // The legend takes as many lines as it needs.
    const fit = () => {
      const legend = element.querySelector<HTMLElement>(".u-legend")?.offsetHeight ?? 0;
      plot?.setSize({ width: element.clientWidth, height: Math.max(160, element.clientHeight - legend - 10) });
    };
    const draw = () => {
      plot?.destroy();
      plot = new uPlot(options(element, x, series, time), [x, ...series.map((one) => one.values)], element);
      fit();
    };
    draw();
    const resized = new ResizeObserver(fit);
    resized.observe(element);
    // A canvas does not follow the page's colours by itself.
    const scheme = matchMedia("(prefers-color-scheme: dark)");
    scheme.addEventListener("change", draw);
    const themed = new MutationObserver(draw);
    themed.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    return () => {
      plot?.destroy();
      resized.disconnect();
      themed.disconnect();
      scheme.removeEventListener("change", draw);
    };
  }, [x, series, time]);
  const names = series.map((one) => one.name).join(", ");
  return (
    <>
      <div class="lines" ref={host} role="img" aria-label={`Lines of ${names} over ${x.length} places`} />
      {left > 0 && <p class="muted lines-note">The {LINES} largest of {left + LINES} lines</p>}
      {together > 1 && <p class="muted lines-note">Rows of the same {by} are {averaged ? "averaged without weights" : "added up"}, up to {count(together)} in one point</p>}
    </>
  );
}

function options(element: HTMLElement, x: number[], series: Series[], time: boolean): uPlot.Options {
  const probe = document.createElement("span");
  element.append(probe);
  const colour = (name: string) => {
    probe.style.color = `var(--${name})`;
    return getComputedStyle(probe).color;
  };
  const [text, line] = [colour("muted"), colour("line")];
  const colours = series.map((_, i) => colour(`series-${(i % LINES) + 1}`));
  probe.remove();
  const axis = { stroke: text, grid: { stroke: line, width: 1 }, ticks: { show: false }, font: "12px Inter, system-ui, sans-serif" };
  const number = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 6 });
  const compact = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 4 });
  return {
    width: element.clientWidth,
    height: 160,
    ms: 1,
    tzDate: (ms) => uPlot.tzDate(new Date(ms), "Etc/UTC"),
    scales: { x: { time } },
    cursor: { points: { size: 7 }, y: false },
    legend: { markers: { width: 0, fill: (_, i) => colours[i - 1] ?? "transparent" } },
    axes: [axis, { ...axis, size: 62, values: (_, ticks) => ticks.map((tick) => compact.format(tick)) }],
    series: [
      { label: time ? "Time" : "At", value: (_, at) => (at === null ? "" : time ? timeText(at) : number.format(at)) },
      ...series.map((one, i) => ({
        label: one.name,
        stroke: colours[i]!,
        width: 1.75,
        spanGaps: true,
        points: { show: x.length <= 60, size: 5, fill: colours[i]! },
        value: (_: uPlot, at: number | null) => (at === null ? "" : number.format(at)),
      })),
    ],
  };
}
