import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { count } from "../data/format";

const PAGE_SIZE = 25;

/** One page of a long list, and the buttons that turn it. A new `filter` returns to the first page. */
export function usePage<T>(label: string, all: T[], filter = "", size = PAGE_SIZE): { rows: T[]; pager: JSX.Element | null } {
  const [chosen, setChosen] = useState({ page: 0, filter });
  if (chosen.filter !== filter) setChosen({ page: 0, filter });
  const last = Math.max(0, Math.ceil(all.length / size) - 1);
  const page = chosen.filter === filter ? Math.min(chosen.page, last) : 0;
  const rows = all.slice(page * size, (page + 1) * size);
  const turn = (text: string, to: number): JSX.Element => (
    <button type="button" class="button quiet" disabled={to === page} onClick={() => setChosen({ page: to, filter })}>{text}</button>
  );
  const pager = last === 0 ? null : (
    <div class="pager" role="group" aria-label={`Pages of ${label}`}>
      <span class="muted grow">{count(page * size + 1)}–{count(page * size + rows.length)} of {count(all.length)}</span>
      {turn("First", 0)}{turn("Previous", Math.max(0, page - 1))}{turn("Next", Math.min(last, page + 1))}{turn("Last", last)}
    </div>
  );
  return { rows, pager };
}

interface PagedTableProps<T> {
  label: string;
  head: ComponentChildren;
  rows: T[];
  filter?: string;
  children: (row: T) => JSX.Element;
}

export function PagedTable<T>({ label, head, rows: all, filter, children }: PagedTableProps<T>): JSX.Element {
  const { rows, pager } = usePage(label, all, filter);
  return (
    <div class="card paged" role="region" aria-label={label}>
      <div class="scroll-x" tabIndex={0}>
        <table class="listing"><thead><tr>{head}</tr></thead><tbody>{rows.map(children)}</tbody></table>
      </div>
      {all.length === 0 && <p class="nothing">Nothing matches.</p>}
      {pager}
    </div>
  );
}
