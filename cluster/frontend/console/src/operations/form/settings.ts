/** The options of an operation, as the operator sees them and as the API takes them. */
import type { Json } from "../../data/json";

export interface Setting {
  /** The API's name. */
  name: string;
  label: string;
  help?: string;
  /** The API's default, in the API's unit. Its type selects the control; an array takes names. */
  initial: boolean | number | string | string[];
  choices?: [value: string, label: string][];
  unit?: string;
  /** How many of the API's units make one `unit`. */
  scale?: number;
  min?: number;
  max?: number;
  /** What an empty number field means. The API takes -1 for it. */
  empty?: string;
  required?: boolean;
  /** The risk of some values, by their text in the form. */
  warnings?: Record<string, string>;
}

/** The text of the fields that the operator has touched, by name. */
export type Edits = Record<string, string>;

/** Avoids results such as 0.07 * 100 = 7.000000000000001. */
const tidy = (value: number): number => Number(value.toPrecision(12));

export function toText({ empty, scale = 1 }: Setting, value: Json): string {
  if (typeof value !== "number") return String(value);
  return empty && value < 0 ? "" : String(tidy(value / scale));
}

export const textOf = (setting: Setting, edits: Edits): string => edits[setting.name] ?? toText(setting, setting.initial);

function toValue({ initial, scale = 1 }: Setting, text: string): Json {
  if (Array.isArray(initial)) return text.split(/[\s,]+/).filter(Boolean);
  if (typeof initial === "boolean") return text === "true";
  if (typeof initial === "string") return text;
  if (text === "") return -1;
  return scale > 1 ? Math.round(Number(text) * scale) : tidy(Number(text) * scale);
}

/** Only what differs from the defaults, because a controller refuses options that it does not know. */
export function changed(settings: Setting[], edits: Edits): Record<string, Json> {
  const values = settings.map((setting) => [setting, toValue(setting, textOf(setting, edits))] as const);
  return Object.fromEntries(values.filter(([{ initial }, value]) => String(value) !== String(initial)).map(([{ name }, value]) => [name, value]));
}

export function warningsOf(settings: Setting[], edits: Edits): string[] {
  return settings.flatMap((setting) => Object.entries(setting.warnings ?? {}).filter(([text]) => text === textOf(setting, edits)).map(([, risk]) => risk));
}

export function inWords(setting: Setting, value: Json): string {
  const text = toText(setting, value);
  const choice = setting.choices?.find(([one]) => one === text);
  if (choice) return choice[1];
  if (typeof value === "boolean") return value ? "Yes" : "No";
  const unit = setting.unit ?? "";
  return text === "" ? setting.empty ?? "All" : `${text} ${text === "1" ? unit.replace(/s\b/, "") : unit}`.trim();
}
