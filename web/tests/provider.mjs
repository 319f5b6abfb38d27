//! An OpenID Connect provider on loopback: npm's `oidc-provider`, with a sign-in page that loads nothing.

import { generateKeyPairSync } from 'node:crypto';
import { createServer } from 'node:http';
import Provider from 'oidc-provider';
import { freePort } from './cluster.mjs';

export const CLIENT_SECRET = 'secret of the cluster';
export const AUDIENCE = 'https://tepui.test/';
const GROUPS = { dana: ['shop/devs', 'choir'], lars: ['urn:example:lab'], nemo: ['choir'] };

export function newKey(kid, type = 'rsa') {
  const { privateKey } = generateKeyPairSync(type, { modulusLength: 2048, namedCurve: 'P-256' });
  return { ...privateKey.export({ format: 'jwk' }), kid };
}

export class TestProvider {
  /** Seconds that the next access tokens last. */
  lifetime = 600;

  static async start(redirects) {
    const it = new TestProvider();
    it.port = await freePort();
    it.issuer = `http://127.0.0.1:${it.port}`;
    it.redirects = redirects;
    it.useKeys([newKey('first')]);
    await it.listen();
    return it;
  }

  /** Publishes these keys. The first one signs access tokens. */
  useKeys(keys) {
    this.keys = keys;
    const program = { client_id: 'ci', client_secret: 'ci', grant_types: ['client_credentials'], redirect_uris: [], response_types: [] };
    const sign = { alg: keys[0].kty === 'EC' ? 'ES256' : 'RS256', kid: keys[0].kid };
    this.provider = new Provider(this.issuer, {
      jwks: { keys },
      cookies: { keys: ['test'] },
      clients: [{ client_id: 'tepui', client_secret: CLIENT_SECRET, redirect_uris: this.redirects }, program],
      pkce: { required: () => true },
      claims: { profile: ['preferred_username', 'groups'] },
      findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, preferred_username: id, groups: GROUPS[id] }) }),
      extraTokenClaims: (_, token) => (token.clientId === 'ci' ? { groups: GROUPS.lars } : {}),
      ttl: { ClientCredentials: () => this.lifetime, AccessToken: 600, IdToken: 600, Grant: 600, Interaction: 600, Session: 600 },
      features: {
        devInteractions: { enabled: false },
        clientCredentials: { enabled: true },
        resourceIndicators: { getResourceServerInfo: (_, audience) => ({ scope: '', audience, accessTokenFormat: 'jwt', jwt: { sign } }) },
      },
    });
    this.callback = this.provider.callback();
  }

  async listen() {
    this.server = createServer((request, response) => (request.url.startsWith('/interaction/') ? this.interact(request, response) : this.callback(request, response)));
    await new Promise((resolve) => this.server.listen(this.port, '127.0.0.1', resolve));
  }

  async interact(request, response) {
    const accountId = new URL(request.url, this.issuer).searchParams.get('name');
    if (!accountId) return response.setHeader('Content-Type', 'text/html').end('<form><input name="name" aria-label="Name"><button>Sign in</button></form>');
    const { params } = await this.provider.interactionDetails(request, response);
    const grant = new this.provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return this.provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  }

  /** Returns an access token of the program `ci`, which is in the group of `lars`. */
  async accessToken(resource = AUDIENCE) {
    const body = new URLSearchParams({ grant_type: 'client_credentials', resource });
    const response = await fetch(`${this.issuer}/token`, { method: 'POST', headers: { Authorization: `Basic ${btoa('ci:ci')}` }, body });
    const answer = await response.json();
    if (!answer.access_token) throw new Error(JSON.stringify(answer));
    return answer.access_token;
  }

  async stop() {
    this.server.closeAllConnections();
    await new Promise((resolve) => this.server.close(resolve));
  }
}
