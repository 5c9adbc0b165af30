// An OpenID provider on loopback, with TLS. Arguments: the port, then the files of its keys. The first key signs.
import { createPrivateKey } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [port, ...keys] = process.argv.slice(2);
const audience = "quorate-test";
const withoutBrowser = { redirect_uris: [], response_types: [] };
const provider = new Provider(`https://127.0.0.1:${port}`, {
  jwks: { keys: keys.map((file) => createPrivateKey(readFileSync(file)).export({ format: "jwk" })) },
  clients: [
    { client_id: "checkout", client_secret: "secret", grant_types: ["client_credentials"], ...withoutBrowser },
    {
      client_id: audience,
      token_endpoint_auth_method: "none",
      grant_types: ["urn:ietf:params:oauth:grant-type:device_code"],
      ...withoutBrowser,
    },
  ],
  claims: { groups: ["groups"] },
  conformIdTokenClaims: false,
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: sub === "ann" ? ["shop"] : [] }) }),
  features: {
    clientCredentials: { enabled: true },
    deviceFlow: { enabled: true },
    resourceIndicators: {
      // The resource `seconds:30` gives a token of that life.
      getResourceServerInfo: (_, resource) => ({
        audience,
        scope: "",
        accessTokenFormat: "jwt",
        accessTokenTTL: Number(resource.split(":")[1]),
      }),
    },
  },
});
const tls = { key: readFileSync("api.key"), cert: readFileSync("api.pem") };
createServer(tls, provider.callback()).listen(Number(port), "127.0.0.1", () => console.log("listening"));
