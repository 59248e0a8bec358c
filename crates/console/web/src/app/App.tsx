// The entry of the console: the login, or the shell around a page.

import "./app.css";
import { api, ApiError, call, needsLogin } from "../api/client";
import { useLive } from "../api/live";
import { Loaded } from "../ui/status";
import { Login } from "./Login";
import { Shell } from "./Shell";

export function App() {
  return needsLogin.value ? <Login /> : <Session />;
}

function Session() {
  const session = useLive(() => call(api.GET("/api/v1/session")), [], null);
  if (session.data) return <Shell identity={session.data} />;
  const isRefused = session.error instanceof ApiError && session.error.status === 401;
  return <main class="entry">{session.error && !isRefused && <Loaded live={session}>{() => null}</Loaded>}</main>;
}
