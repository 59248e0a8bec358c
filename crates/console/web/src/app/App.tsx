// The entry of the console: the login, or the shell around a page.

import "./app.css";
import { api, ApiError, call, needsLogin } from "../api/client";
import { useLive } from "../api/live";
import { Loaded } from "../ui/status";
import { Login } from "./Login";
import { Shell } from "./Shell";

/** Whether a proxy has added the credentials since the page was loaded. */
let isBehindProxy = false;

export function App() {
  if (!needsLogin.value) return <Session />;
  // The proxy renews its session only for a page. If the node still rejects it, the new page shows the form.
  if (isBehindProxy) location.reload();
  return isBehindProxy ? null : <Login />;
}

function Session() {
  const session = useLive(() => call(api.GET("/api/v1/session")), [], null);
  isBehindProxy ||= session.data?.method === "header";
  if (session.data) return <Shell identity={session.data} />;
  const isRefused = session.error instanceof ApiError && session.error.status === 401;
  return <main class="entry">{session.error && !isRefused && <Loaded live={session}>{() => null}</Loaded>}</main>;
}
