import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { ClusterNode } from "../data/cluster";
import { count, counted } from "../data/format";
import { byCondition, conditionOf } from "./condition";
import type { NodeFilter } from "./nodes";

/** A square for each node of a zone, worst first. One path draws all squares of a colour, so thousands cost little. */
export function NodeMap({ nodes, onSelect }: { nodes: ClusterNode[]; onSelect: (filter: Partial<NodeFilter>) => void }): JSX.Element {
  const [pointed, setPointed] = useState<ClusterNode>();
  const groups = byCondition(nodes);
  const ordered = groups.flatMap(([, members]) => members);
  const columns = Math.max(24, Math.ceil(Math.sqrt(nodes.length * 4)));
  const nodeAt = (event: MouseEvent): ClusterNode | undefined => {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    const cell = (offset: number): number => Math.floor((offset * columns) / box.width);
    return ordered[cell(event.clientY - box.top) * columns + cell(event.clientX - box.left)];
  };
  const select = (event: MouseEvent): void => {
    const node = nodeAt(event);
    if (node) onSelect({ search: node.instance });
  };
  let drawn = 0;
  const square = (): string => `M${drawn % columns} ${Math.floor(drawn++ / columns)}h.8v.8h-.8z`;
  return (
    <div class="node-map">
      <svg viewBox={`0 0 ${columns} ${Math.ceil(nodes.length / columns)}`} role="img" aria-label={counted(nodes.length, "node")} onMouseMove={(event) => setPointed(nodeAt(event))} onClick={select}>
        <title>{pointed && `${pointed.instance}: ${conditionOf(pointed)}`}</title>
        {groups.map(([condition, members]) => <path key={condition} class={`condition-${condition}`} d={members.map(square).join("")} />)}
      </svg>
      <p class="inline-row">
        {groups.map(([condition, members]) => (
          <button key={condition} class="as-link" onClick={() => onSelect({ condition })}>
            <i class={`swatch condition-${condition}`} />{count(members.length)} {condition}
          </button>
        ))}
      </p>
    </div>
  );
}
