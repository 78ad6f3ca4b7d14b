import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { call, isObject, LOGIN_REQUIRED, messageOf, Refused } from "../data/http";
import { Icon, Mark } from "../ui/icons";
import { Failure } from "../ui/notice";
import { Store } from "../ui/store";
import "./login.css";

/** Undefined until the node has said whether it requires login. */
const session = new Store<{ required: boolean; user?: string; hasProvider?: boolean } | undefined>(undefined);

async function refresh(): Promise<void> {
  // The pages report an unreachable node themselves.
  const info = await call("GET", "/auth/info").catch(() => null);
  const user = isObject(info) && isObject(info["user"]) ? info["user"]["username"] : undefined;
  const required = isObject(info) && info["workflow"] === "BASIC";
  const hasProvider = isObject(info) && info["oidc"] === true;
  session.set(typeof user === "string" ? { required, hasProvider, user } : { required, hasProvider });
}

/** Shows the login form in place of its children while there is no session. */
export function RequireLogin({ children }: { children: ComponentChildren }) {
  const current = session.use();
  useEffect(() => {
    const ended = () => session.set({ required: true, hasProvider: session.get()?.hasProvider === true });
    addEventListener(LOGIN_REQUIRED, ended);
    void refresh();
    return () => removeEventListener(LOGIN_REQUIRED, ended);
  }, []);
  if (!current) return null;
  return current.required && !current.user ? <LoginForm hasProvider={current.hasProvider === true} /> : <>{children}</>;
}

function LoginForm({ hasProvider }: { hasProvider: boolean }) {
  const username = useRef<HTMLInputElement>(null);
  const password = useRef<HTMLInputElement>(null);
  const [failure, setFailure] = useState<string>();
  const [busy, setBusy] = useState(false);
  useEffect(() => {
    document.title = "Log in · Gamay";
    username.current?.focus();
  }, []);
  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      await call("POST", "/auth/session", { username: username.current?.value ?? "", password: password.current?.value ?? "" });
      // Discards results that the previous user left in memory.
      location.reload();
    } catch (error) {
      setFailure(error instanceof Refused && error.status === 401 ? "Wrong user name or password." : messageOf(error));
      setBusy(false);
    }
  };
  return (
    <main class="login">
      <form class="card" onSubmit={(event) => void submit(event)}>
        <h1><Mark />Log in to Gamay</h1>
        {hasProvider && <a class="button primary" href="/auth/oidc/login">Log in with single sign-on</a>}
        <label>User name<input ref={username} class="field" name="username" autocomplete="username" autocapitalize="none" required /></label>
        <label>Password<input ref={password} class="field" name="password" type="password" autocomplete="current-password" required /></label>
        {failure && <Failure>{failure}</Failure>}
        <button class={hasProvider ? "button" : "button primary"} disabled={busy}>Log in</button>
        <p>On a new cluster, log in as <code>admin</code> with the password in <code>admin.password</code> in the first node's data directory.</p>
      </form>
    </main>
  );
}

export function LogoutButton() {
  const user = session.use()?.user;
  if (!user) return null;
  const logOut = () => call("DELETE", "/auth/session").then(() => location.reload(), (error: unknown) => alert(messageOf(error)));
  const title = `Log out ${user}`;
  return <button class="button quiet icon" aria-label={title} title={title} onClick={() => void logOut()}><Icon name="logout" /></button>;
}
