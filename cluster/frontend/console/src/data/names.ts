/** The names that the editor completes. */
import { Store } from "../ui/store";
import { messageOf } from "./http";
import { functions, tableNames, type FunctionName, type TableName } from "./node";

export interface Names {
  tables: TableName[];
  functions: FunctionName[];
  /** Asked for, not answered yet, or why they are not known. */
  state: "loading" | "loaded" | { error: string };
}

export const names = new Store<Names>({ tables: [], functions: [], state: "loading" });

export async function loadNames(): Promise<void> {
  try {
    const [tables, known] = await Promise.all([tableNames(), functions()]);
    names.set({ tables, functions: known, state: "loaded" });
  } catch (error) {
    names.set({ ...names.get(), state: { error: messageOf(error) } });
  }
}
