// A company's login: a real OpenID provider, a cluster that trusts it, and oauth2-proxy before the console.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "@playwright/test";
import Provider from "oidc-provider";
import { Cluster } from "./cluster";

/** The groups of each person, and of the service. */
const GROUPS: Record<string, string[]> = { ann: ["operators"], bob: ["sales"], exporter: ["operators"] };
export const SERVICE = { id: "exporter", secret: "a secret: with + and %" };
const CONSOLE = { id: "duolog-console", secret: "the secret of the proxy" };

export interface Company {
  cluster: Cluster;
  /** The console, through the proxy. */
  url: string;
  tokenEndpoint: string;
}

export async function serve(listener?: RequestListener) {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  return { server, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

function provider(issuer: string, consoleUrl: string): RequestListener {
  const service = { grant_types: ["client_credentials"], response_types: [], redirect_uris: [] };
  const oidc = new Provider(issuer, {
    clients: [
      { client_id: CONSOLE.id, client_secret: CONSOLE.secret, redirect_uris: [`${consoleUrl}/oauth2/callback`] },
      { client_id: SERVICE.id, client_secret: SERVICE.secret, ...service },
    ],
    claims: { email: ["email", "email_verified"], profile: ["groups"] },
    conformIdTokenClaims: false,
    findAccount: (_: unknown, sub: string) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: GROUPS[sub] }),
    }),
    extraTokenClaims: (_: unknown, token: { clientId: string }) => ({ groups: GROUPS[token.clientId] }),
    // A link must renew its token within a test.
    ttl: { ClientCredentials: 6 },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: (context: any) => (context.oidc.client.clientId === SERVICE.id ? "urn:duolog" : undefined),
        getResourceServerInfo: () => ({ scope: "", audience: "duolog", accessTokenFormat: "jwt" }),
      },
    },
  });
  const callback = oidc.callback();
  return async (request, response) => {
    if (!request.url!.startsWith("/interaction/")) return callback(request, response);
    const accountId = new URL(request.url!, issuer).searchParams.get("name");
    if (!accountId) {
      response.setHeader("content-type", "text/html");
      return response.end('<form><label>Employee <input name="name"></label><button>Continue</button></form>');
    }
    const grant = new oidc.Grant({ accountId, clientId: CONSOLE.id });
    grant.addOIDCScope("openid email profile");
    await oidc.interactionFinished(request, response, {
      login: { accountId },
      consent: { grantId: await grant.save() },
    });
  };
}

/** The settings are those of docs/operations/company-logins.md, without TLS. */
export async function runCompany(use: (company: Company) => Promise<void>) {
  const [issuer, reserved] = [await serve(), await serve()];
  const url = reserved.url;
  issuer.server.on("request", provider(issuer.url, url));
  const auth = `
oauth_jwks_url = "${issuer.url}/jwks"
oauth_issuer = "${issuer.url}"
oauth_audience = "duolog,${CONSOLE.id}"
oauth_principal_claim = "email,sub"
oauth_groups_claim = "groups"
`;
  const withProxy = async (cluster: Cluster) => {
    await new Promise((resolve) => reserved.server.close(resolve));
    const options = {
      provider: "oidc",
      "oidc-issuer-url": issuer.url,
      "client-id": CONSOLE.id,
      "client-secret": CONSOLE.secret,
      "code-challenge-method": "S256",
      "cookie-secret": "c".repeat(32),
      "cookie-secure": false,
      "cookie-samesite": "lax",
      "email-domain": "example.com",
      "http-address": new URL(url).host,
      "redirect-url": `${url}/oauth2/callback`,
      upstream: cluster.url(),
      "pass-authorization-header": true,
      "api-route": "^/api/",
      "skip-provider-button": true,
    };
    const words = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
    const proxy = spawn(process.env.OAUTH2_PROXY!, words, { stdio: "ignore" });
    try {
      await expect(() => fetch(`${url}/ping`)).toPass({ timeout: 20_000 });
      await use({ cluster, url, tokenEndpoint: `${issuer.url}/token` });
    } finally {
      proxy.kill();
    }
  };
  await Cluster.run(true, withProxy, auth).finally(() => issuer.server.close());
}
