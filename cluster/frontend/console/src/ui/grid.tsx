import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { cell as textOf, count } from "../data/format";
import { parse, write, type Json } from "../data/json";
import type { Column } from "../data/query";
import { tsv } from "../data/rows_text";
import { Dialog } from "./dialog";
import { CopyButton, copyText } from "./copy";
import { isNumeric, order, type Sort } from "./sort";
import "./grid.css";

const ROW = 29;
const HEAD = 34;

interface Place {
  row: number;
  column: number;
}

/** Steps in which the part in sight is followed; what is drawn around it is more. */
const STEP = { top: 4 * ROW, left: 100 };

/**
 * Rows and columns of any number: only those in sight are in the document. Arrow keys move, Shift selects, Ctrl+C copies.
 * Other rows need another grid, which a `key` makes: order, widths and selection are of these.
 */
export function Grid({ label, columns, rows }: { label: string; columns: Column[]; rows: Json[][] }) {
  const grid = useRef<HTMLDivElement>(null);
  const [sort, setSort] = useState<Sort>();
  const [widths, setWidths] = useState(() => columns.map((column, i) => width(column, rows, i)));
  const [seen, setSeen] = useState({ top: 0, left: 0, height: 600, width: 1200 });
  const [focus, setFocus] = useState<Place>({ row: 0, column: 0 });
  const [anchor, setAnchor] = useState<Place>();
  const [open, setOpen] = useState<Place>();

  useEffect(() => {
    const element = grid.current;
    if (!element) return;
    const look = () => {
      const step = (value: number, by: number) => Math.floor(value / by) * by;
      const now = { top: step(element.scrollTop, STEP.top), left: step(element.scrollLeft, STEP.left), height: element.clientHeight, width: element.clientWidth };
      setSeen((before) => (Object.entries(now).every(([key, value]) => before[key as keyof typeof now] === value) ? before : now));
    };
    const observer = new ResizeObserver(look);
    observer.observe(element);
    element.addEventListener("scroll", look, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener("scroll", look);
    };
  }, []);

  const sorted = useMemo(() => order(rows, columns, sort), [rows, columns, sort]);
  const digits = String(rows.length).length;
  const template = `${24 + digits * 8}px ${widths.map((width) => `${width}px`).join(" ")} minmax(0, 1fr)`;
  const from = Math.max(0, Math.floor((seen.top - HEAD) / ROW) - 8);
  const to = Math.min(rows.length, Math.ceil((seen.top + seen.height) / ROW) + 8);
  const shownColumns = inSight(widths, seen.left, seen.left + seen.width + STEP.left);
  const at = (place: Place) => sorted[place.row]?.[place.column];
  const range = between(anchor ?? focus, focus);

  const moveTo = (place: Place, extend: boolean) => {
    const to = { row: clamp(place.row, rows.length), column: clamp(place.column, columns.length) };
    setAnchor(extend ? (anchor ?? focus) : undefined);
    setFocus(to);
    const element = grid.current;
    if (!element) return;
    const top = to.row * ROW;
    if (top < element.scrollTop) element.scrollTop = top;
    else if (top + ROW + HEAD > element.scrollTop + element.clientHeight) element.scrollTop = top + ROW + HEAD - element.clientHeight + 12;
    const left = widths.slice(0, to.column).reduce((sum, w) => sum + w, 0);
    const right = left + (widths[to.column] ?? 0) + 24 + digits * 8;
    if (left < element.scrollLeft) element.scrollLeft = left;
    else if (right > element.scrollLeft + element.clientWidth) element.scrollLeft = right - element.clientWidth + 12;
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const mod = event.ctrlKey || event.metaKey;
    const key = event.key.toLowerCase();
    const page = Math.max(1, Math.floor(seen.height / ROW) - 2);
    const steps: Record<string, [number, number]> = {
      ArrowUp: [mod ? -Infinity : -1, 0], ArrowDown: [mod ? Infinity : 1, 0], ArrowLeft: [0, mod ? -Infinity : -1], ArrowRight: [0, mod ? Infinity : 1],
      PageUp: [-page, 0], PageDown: [page, 0], Home: [mod ? -Infinity : 0, -Infinity], End: [mod ? Infinity : 0, Infinity],
    };
    const step = steps[event.key];
    if (event.target !== grid.current) return;
    if (step) moveTo({ row: focus.row + step[0], column: focus.column + step[1] }, event.shiftKey);
    else if (mod && key === "c") void copyText(tsv(cellsOf(sorted, range), columns.slice(range.left)));
    else if (mod && key === "a") {
      setAnchor({ row: 0, column: 0 });
      setFocus({ row: rows.length - 1, column: columns.length - 1 });
    } else if (event.key === "Enter" && rows.length > 0) setOpen(focus);
    else if (!mod && !event.altKey && key === "s") setSort(next(sort, focus.column));
    else return;
    event.preventDefault();
  };
  const select = (event: PointerEvent, place: Place) => {
    if (event.button !== 0) return;
    if (event.type === "pointerdown") {
      setAnchor(event.shiftKey ? (anchor ?? focus) : undefined);
      setFocus(place);
    } else if (event.buttons === 1 && event.pointerType === "mouse") {
      setAnchor(anchor ?? focus);
      setFocus(place);
    }
  };

  return (
    <>
      <div
        ref={grid} class="grid" role="grid" tabIndex={0} aria-label={label} aria-rowcount={rows.length + 1} aria-colcount={columns.length}
        aria-activedescendant={rows.length > 0 ? cellId(focus) : undefined} onKeyDown={onKeyDown}
      >
        <div class="grid-sheet" style={{ height: `${HEAD + rows.length * ROW}px` }}>
          <div class="grid-head" role="row" aria-rowindex={1} style={{ gridTemplateColumns: template }}>
            <div class="index" role="presentation" />
            {columns.map((column, i) => (
              <div
                key={i} role="columnheader" aria-colindex={i + 1} class={isNumeric(column.type) ? "number" : ""}
                aria-sort={sort?.column === i ? (sort.descending ? "descending" : "ascending") : "none"}
              >
                <button tabIndex={-1} title={`${column.name} ${column.type}`} onClick={() => setSort(next(sort, i))}>
                  <span class="name">{column.name}</span>
                  <small>{sort?.column === i ? (sort.descending ? "↓" : "↑") : short(column.type)}</small>
                </button>
                <Sizer width={widths[i]!} onWidth={(w) => setWidths(widths.map((old, n) => (n === i ? w : old)))} />
              </div>
            ))}
          </div>
          {sorted.slice(from, to).map((row, n) => {
            const at = from + n;
            return (
              <div key={at} class="grid-row" role="row" aria-rowindex={at + 2} style={{ top: `${HEAD + at * ROW}px`, gridTemplateColumns: template }}>
                <div class="grid-cell index" role="presentation">{count(at + 1)}</div>
                {shownColumns.map((i) => {
                  const [column, value] = [columns[i]!, row[i]];
                  const place = { row: at, column: i };
                  const classes = ["grid-cell"];
                  if (isNumeric(column.type)) classes.push("number");
                  if (value === null) classes.push("null");
                  if (anchor && contains(range, place)) classes.push("selected");
                  if (focus.row === at && focus.column === i) classes.push("focus");
                  return (
                    <div
                      key={i} id={cellId(place)} role="gridcell" aria-colindex={i + 1} class={classes.join(" ")} style={{ gridColumn: `${i + 2}` }}
                      onPointerDown={(event) => select(event, place)} onPointerEnter={(event) => select(event, place)} onDblClick={() => setOpen(place)}
                    >
                      {value === null ? "null" : shown(value)}
                    </div>
                  );
                })}
              </div>
            );
          })}
        </div>
      </div>
      {open && <CellDialog column={columns[open.column]!} value={at(open)} onClose={() => setOpen(undefined)} />}
    </>
  );
}

/** The columns between two places. */
function inSight(widths: number[], left: number, right: number): number[] {
  let at = 0;
  return widths.flatMap((width, i) => {
    const start = at;
    at += width;
    return start <= right && at >= left ? [i] : [];
  });
}

const cellId = (place: Place) => `cell-${place.row}-${place.column}`;
const clamp = (n: number, length: number) => Math.max(0, Math.min(length - 1, n));
const short = (type: string) => (type === "" ? "" : type.toLowerCase());

function next(sort: Sort | undefined, column: number): Sort | undefined {
  if (sort?.column !== column) return { column, descending: false };
  return sort.descending ? undefined : { column, descending: true };
}

/** A line holds the beginning of a long text. */
function shown(value: Json | undefined): string {
  const text = textOf(value);
  return (text.length > 400 ? text.slice(0, 400) : text).replace(/[\r\n\t]/g, " ");
}

let ruler: CanvasRenderingContext2D | null | undefined;

/** The width of a text in the page's font, which is not the same on every machine. */
function measured(text: string, weight: number, size: number): number {
  ruler ??= document.createElement("canvas").getContext("2d");
  if (!ruler) return text.length * size * 0.6;
  ruler.font = `${weight} ${size}px ${getComputedStyle(document.documentElement).fontFamily}`;
  return ruler.measureText(text).width;
}

/** Wide enough for the name and for most of the first rows. */
function width(column: Column, rows: Json[][], i: number): number {
  const lengths = rows.slice(0, 200).map((row) => shown(row[i]).length).sort((a, b) => a - b);
  const most = lengths[Math.floor(lengths.length * 0.97)] ?? 0;
  const name = measured(column.name, 600, 13) + measured(column.type.toLowerCase(), 400, 11) + 34;
  return Math.round(Math.min(420, Math.max(72, name, most * 8.1 + 30)));
}

interface Range {
  top: number;
  bottom: number;
  left: number;
  right: number;
}

function between(a: Place, b: Place): Range {
  return {
    top: Math.min(a.row, b.row), bottom: Math.max(a.row, b.row), left: Math.min(a.column, b.column), right: Math.max(a.column, b.column),
  };
}

function contains(range: Range, place: Place): boolean {
  return place.row >= range.top && place.row <= range.bottom && place.column >= range.left && place.column <= range.right;
}

function cellsOf(rows: Json[][], range: Range): Json[][] {
  return rows.slice(range.top, range.bottom + 1).map((row) => row.slice(range.left, range.right + 1));
}

function Sizer({ width, onWidth }: { width: number; onWidth: (width: number) => void }) {
  const start = useRef<{ x: number; width: number } | undefined>(undefined);
  return (
    <span
      class="sizer"
      aria-hidden="true"
      onPointerDown={(event) => {
        start.current = { x: event.clientX, width };
        event.currentTarget.setPointerCapture(event.pointerId);
      }}
      onPointerMove={(event) => start.current && onWidth(Math.max(48, start.current.width + event.clientX - start.current.x))}
      onPointerUp={() => (start.current = undefined)}
    />
  );
}

function CellDialog({ column, value, onClose }: { column: Column; value: Json | undefined; onClose: () => void }) {
  const text = value === null ? "null" : pretty(value);
  return (
    <Dialog title={column.name} wide onClose={onClose}>
      <pre class="cell-text" tabIndex={0}>{text}</pre>
      <div><CopyButton text={text} /></div>
    </Dialog>
  );
}

function pretty(value: Json | undefined): string {
  const text = textOf(value);
  if (!/^\s*[[{]/.test(text)) return text;
  try {
    return write(parse(text));
  } catch {
    return text;
  }
}
