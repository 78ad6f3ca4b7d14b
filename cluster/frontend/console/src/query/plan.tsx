import { bytes, count, duration } from "../data/format";
import type { Operator } from "../data/query";
import "./plan.css";

const INDENT = 24;

/** The operators that ran, each above what it reads, with the rows that it gave and the time that was its own. */
export function PlanTree({ plan, onExplain }: { plan: Operator | undefined; onExplain: () => void }) {
  if (!plan) {
    return (
      <div class="plan-none">
        <p class="muted">Explain runs the query once more and measures each step.</p>
        <button class="button" onClick={onExplain}>Explain</button>
      </div>
    );
  }
  const steps = flatten(plan, []);
  const most = Math.max(1, ...steps.map(({ operator }) => operator.nanos ?? 0));
  return (
    <div class="plan" tabIndex={0} role="tree" aria-label="Plan">
      {steps.map(({ operator, guides }, i) => {
        const depth = guides.length;
        return (
        <div key={i} class="plan-step" role="treeitem" aria-level={depth + 1} >
          <div class="plan-what" style={{ marginLeft: `${depth * INDENT}px` }}>
            {guides.map((goesOn, level) => (
              <i key={level} aria-hidden="true" class={goesOn ? "guide on" : "guide"} style={{ left: `${(level - depth) * INDENT}px` }} />
            ))}
            <strong>{sentence(operator.type)}</strong>
            <span>{operator.detail.replace(/\b(\d+) bytes\b/, (_, n) => bytes(Number(n)))}</span>
          </div>
          <span class="number">{operator.rows !== undefined && <>{count(operator.rows)} <small>rows</small></>}</span>
          <span class="number plan-time">
            {operator.nanos !== undefined && duration(operator.nanos / 1e6)}
            <i style={{ width: `${(100 * (operator.nanos ?? 0)) / most}%` }} />
          </span>
        </div>
        );
      })}
    </div>
  );
}

/** GROUP_BY is "Group by". */
function sentence(type: string): string {
  return type.charAt(0) + type.slice(1).toLowerCase().replaceAll("_", " ");
}

interface Step {
  operator: Operator;
  /** Of each level above: whether its line goes on below this step. */
  guides: boolean[];
}

function flatten(operator: Operator, guides: boolean[]): Step[] {
  const last = operator.children.length - 1;
  return [{ operator, guides }, ...operator.children.flatMap((child, i) => flatten(child, [...guides, i < last]))];
}
