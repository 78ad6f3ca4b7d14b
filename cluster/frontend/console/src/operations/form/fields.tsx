import type { JSX } from "preact";
import { useId } from "preact/hooks";
import { inWords, textOf, warningsOf, type Edits, type Setting } from "./settings";

interface FieldsProps { settings: Setting[]; edits: Edits; onChange: (edits: Edits) => void }

export function Fields({ settings, edits, onChange }: FieldsProps): JSX.Element {
  return <div class="settings">{settings.map((setting) => <Field key={setting.name} setting={setting} edits={edits} onChange={onChange} />)}</div>;
}

export function AdvancedFields(props: FieldsProps): JSX.Element {
  // The browser cannot point at an invalid field that is hidden.
  return <details onInvalidCapture={(event) => (event.currentTarget.open = true)}><summary>Advanced options</summary><Fields {...props} /></details>;
}

function Field({ setting, edits, onChange }: Omit<FieldsProps, "settings"> & { setting: Setting }): JSX.Element {
  const id = useId();
  const { name, label, help, initial, choices, unit, scale, min, max, empty, required } = setting;
  const value = textOf(setting, edits);
  const set = (text: string): void => onChange({ ...edits, [name]: text });
  const onInput = (event: { currentTarget: { value: string } }): void => set(event.currentTarget.value);
  const common = { id, "aria-describedby": `${id}-help` };
  const field = { ...common, class: "field", value, required };
  const isNumber = typeof initial === "number" && !choices;

  const control = (): JSX.Element => {
    if (choices) return <select {...field} onChange={onInput}>{choices.map(([one, text]) => <option key={one} value={one}>{text}</option>)}</select>;
    if (Array.isArray(initial)) return <textarea {...field} rows={2} spellcheck={false} onInput={onInput} />;
    if (!isNumber) return <input {...field} onInput={onInput} />;
    return <div class="inline-row"><input {...field} type="number" min={min} max={max} step={scale ? "any" : 1} required={!empty} onInput={onInput} />{unit}</div>;
  };
  return (
    <div class="setting">
      {typeof initial === "boolean"
        ? <label><input {...common} type="checkbox" checked={value === "true"} onChange={(event) => set(String(event.currentTarget.checked))} /> {label}</label>
        : <><label for={id}>{label}</label>{control()}</>}
      <p id={`${id}-help`} class="muted">{help}{isNumber && ` Default: ${inWords(setting, initial)}.`}</p>
      {warningsOf([setting], edits).map((warning) => <p key={warning} class="health-warn" role="status">Warning: {warning}</p>)}
    </div>
  );
}
