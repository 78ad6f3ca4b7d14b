import { options } from "./state";

export function OptionsBar() {
  const now = options.use();
  return (
    <div class="options">
      <label>
        Time limit
        <input
          class="field" type="number" min="1" max="86400" value={now.timeoutSeconds}
          onChange={(event) => options.set({ ...now, timeoutSeconds: Math.min(86_400, Math.max(1, Number(event.currentTarget.value) || 30)) })}
        />
        s
      </label>
      <label title="Without it a null counts as its column's default value, as in Pinot by default">
        <input type="checkbox" checked={now.nullHandling} onChange={(event) => options.set({ ...now, nullHandling: event.currentTarget.checked })} />
        Nulls as in standard SQL
      </label>
      <label title="How Pinot's single-stage engine reads a query: no joins, 10 rows without a LIMIT">
        <input type="checkbox" checked={now.singleStage} onChange={(event) => options.set({ ...now, singleStage: event.currentTarget.checked })} />
        Pinot's single-stage reading
      </label>
    </div>
  );
}
