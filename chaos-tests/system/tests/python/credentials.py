"""Checks the exact responses of a router and a node to invalid credentials.

Usage: credentials.py PLATBOOK DIR PORT PORT PORT PORT. Certificates come from OpenSSL. Tokens come
from PyJWT, or are assembled directly when PyJWT refuses to create them."""

import base64
import hashlib
import hmac
import http.client
import http.server
import json
import os
import shutil
import ssl
import subprocess
import sys
import threading
import time

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

PLATBOOK, DIR = sys.argv[1:3]
ROUTER, NODE, SECOND, ISSUERS = map(int, sys.argv[3:])
A, B, STALLS, LIES, POSES, SENDS_AWAY = (f"http://127.0.0.1:{ISSUERS}/{name}" for name in "abslpr")
COGNITO, ENTRA = (f"http://127.0.0.1:{ISSUERS}/{name}" for name in "ce")
KEYS = {
    A: {"ec": ec.generate_private_key(ec.SECP256R1()), "rsa": rsa.generate_private_key(65537, 2048),
        "short": rsa.generate_private_key(65537, 1024)},
    B: {"other": ec.generate_private_key(ec.SECP256R1())},
}
# A node with a third-party SPIFFE ID, whose role is assigned by the access file.
STORE = "spiffe://prod/ns/db/sa/store"
ACCESS = f"""
[issuers."{A}"]
audience = "platbook"
[issuers."{A}".subjects.reader]
allow = ["read"]
zips = ["981"]
[issuers."{A}".subjects.writer]
allow = ["read", "write"]
[issuers."{A}".subjects.slow]
allow = ["read"]
requests_per_second = 1
[issuers."{B}"]
audience = "platbook"
[issuers."{COGNITO}"]
provider = "cognito"
audience = ["web-client", "batch-client"]
[issuers."{ENTRA}"]
provider = "entra"
audience = "api://platbook"
[certificates."{STORE}"]
role = "node"
[revoked]
subjects = ["old", "spiffe://platbook/platbook/router/old"]
""" + "".join(f'[issuers."{bad}"]\naudience = "platbook"\n' for bad in (STALLS, LIES, POSES, SENDS_AWAY))
failures = []


def path(*parts):
    return os.path.join(DIR, *parts)


def jwks(issuer):
    def jwk(kid, key):
        algorithm = jwt.algorithms.RSAAlgorithm if kid in ("rsa", "short") else jwt.algorithms.ECAlgorithm
        return {**algorithm.to_jwk(key.public_key(), as_dict=True), "kid": kid}
    return {"keys": [jwk(kid, key) for kid, key in KEYS[issuer].items()]}


class Issuer(http.server.BaseHTTPRequestHandler):
    """Serves the keys of two valid issuers and simulates four faulty ones."""

    def do_GET(self):
        base = f"http://127.0.0.1:{ISSUERS}{self.path[:2]}"
        if base == STALLS:
            time.sleep(10)
        if "well-known" in self.path:
            document = {"issuer": A if base == POSES else base, "jwks_uri": f"{base}/keys"}
        else:
            document = {"keys": "none"} if base == LIES else jwks(base if base in KEYS else A)
        body = json.dumps(document).encode()
        self.send_response(302 if base == SENDS_AWAY else 200)
        if base == SENDS_AWAY:
            self.send_header("location", f"{A}/keys")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        try:
            self.wfile.write(body)
        except BrokenPipeError:
            pass  # The router does not wait that long.

    def log_message(self, *_):
        pass


def token(key="ec", issuer=A, algorithm=None, headers=None, **claims):
    now = int(time.time())
    claims = {"iss": issuer, "aud": "platbook", "sub": "writer", "iat": now, "exp": now + 600, **claims}
    claims = {name: value for name, value in claims.items() if value is not None}
    private = KEYS[issuer if issuer in KEYS else A][key] if isinstance(key, str) else key
    algorithm = algorithm or ("ES256" if isinstance(private, ec.EllipticCurvePrivateKey) else "RS256")
    headers = {"kid": key if isinstance(key, str) else None, **(headers or {})}
    headers = {name: value for name, value in headers.items() if value is not None}
    return jwt.encode(claims, private, algorithm, headers)


def b64(data):
    data = data if isinstance(data, bytes) else json.dumps(data).encode()
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def forged(header, sign=lambda message: b"x", payload=None):
    """Assembles a token that PyJWT refuses to create."""
    message = f"{b64(header)}.{payload or token().split('.')[1]}"
    return f"{message}.{b64(sign(message.encode()))}"


def with_public_key(message):
    pem = KEYS[A]["rsa"].public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return hmac.new(pem, message, hashlib.sha256).digest()


def context(cert=None, key=None):
    made = ssl.create_default_context(cafile=path("ca", "ca.crt"))
    if cert:
        made.load_cert_chain(cert, key)
    return made


def ask(headers, method="GET", where="/v1/zips/98103/listings", port=ROUTER, tls=None, body=None):
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=tls or context(), timeout=20)
    connection.putrequest(method, where)
    for name, value in headers:
        connection.putheader(name, value)
    connection.putheader("content-length", str(len(body or b"")))
    connection.endheaders(body)
    response = connection.getresponse()
    text = response.read()
    connection.close()
    try:
        return response.status, json.loads(text), response.headers
    except ValueError:
        return response.status, text.decode(), response.headers


def check(name, found, wanted):
    if found != wanted:
        failures.append(f"{name}: {found}, not {wanted}")


def refused(name, shown, reason, code=401, **request):
    headers = shown if isinstance(shown, list) else [("authorization", f"Bearer {shown}")]
    status, problem, answer = ask(headers, **request)
    found = problem.get("reason") if code == 401 else problem.get("code")
    check(name, (status, found), (code, reason))
    check(f"{name}: WWW-Authenticate", "www-authenticate" in answer, code == 401)


def tokens():
    now, good = int(time.time()), token()
    check("good", ask([("authorization", f"Bearer {good}")])[0], 200)
    check("good, RSA", ask([("authorization", f"bearer {token('rsa')}")])[0], 200)
    refused("1 nothing", [], "missing")
    refused("2 Basic", [("authorization", "Basic YTpi")], "missing")
    refused("3 in the query", [], "missing", where=f"/v1/zips/98103/listings?access_token={good}")
    refused("4 two headers", [("authorization", f"Bearer {good}")] * 2, "malformed")
    refused("5 four parts", good + ".x", "malformed")
    refused("6 over 8 KiB", token(more="x" * 8192), "malformed")
    refused("7 crit", token(headers={"crit": ["exp"], "exp": 1}), "malformed")
    double = b64(b'{"iss":"%s","aud":"platbook","aud":"x","exp":%d}' % (A.encode(), now + 60))
    refused("8 double claim", forged({"alg": "ES256", "kid": "ec"}, payload=double), "malformed")
    refused("9 none", jwt.encode({"iss": A}, None, "none"), "algorithm")
    refused("10 HS256 with the public key", forged({"alg": "HS256", "kid": "rsa"}, with_public_key), "algorithm")
    refused("11 RS256 for an EC key", token("rsa", headers={"kid": "ec"}), "algorithm")
    refused("12 unknown kid", token(headers={"kid": "new"}), "key")
    refused("13 no kid, several keys", token(KEYS[A]["ec"]), "key")
    own = ec.generate_private_key(ec.SECP256R1())
    jwk = jwt.algorithms.ECAlgorithm.to_jwk(own.public_key(), as_dict=True)
    refused("14 own jwk", token(own, headers={"kid": "ec", "jwk": jwk}), "key")
    refused("14 own jku", token(own, headers={"kid": "ec", "jku": f"{B}/keys"}), "key")
    refused("15 another issuer's key", token(KEYS[B]["other"], headers={"kid": "other"}), "key")
    refused("16 RSA under 2048", token("short"), "key")
    parts = good.split(".")
    changed = b64({"iss": A, "aud": "platbook", "sub": "root", "iat": now, "exp": now + 600})
    refused("17 changed payload", f"{parts[0]}.{changed}.{parts[2]}", "signature")
    refused("18 ended 61 s ago", token(iat=now - 600, exp=now - 61), "expired")
    check("18 ended 50 s ago", ask([("authorization", f"Bearer {token(iat=now - 600, exp=now - 50)}")])[0], 200)
    refused("19 nbf ahead", token(nbf=now + 75), "early")
    refused("20 iat ahead", token(iat=now + 75), "early")
    refused("21 no exp", token(exp=None), "lifetime")
    refused("22 over 24 hours", token(exp=now + 86_500), "lifetime")
    refused("23 wrong aud", token(aud="other"), "audience")
    refused("24 no aud", token(aud=None), "audience")
    refused("25 unknown iss", token(iss="http://127.0.0.1:1/x"), "issuer")
    refused("26 revoked", token(sub="old"), "revoked")


def providers() -> None:
    """Checks tokens with the claims that Cognito and Entra ID document."""
    def accepted(name: str, bearer: str) -> None:
        check(name, ask([("authorization", f"Bearer {bearer}")])[0], 200)

    now = int(time.time())
    cognito = {"issuer": COGNITO, "sub": "u", "aud": None, "token_use": "access",
               "client_id": "batch-client", "scope": "openid platbook/read"}
    accepted("Cognito", token("rsa", **cognito))
    for name, change in (("another client", {"client_id": "x"}), ("another resource", {"aud": "x"}),
                         ("ID token", {"token_use": "id", "aud": "web-client"})):
        refused(f"Cognito, {name}", token("rsa", **{**cognito, **change}), "audience")
    refused("Cognito, another scope", token("rsa", **{**cognito, "scope": "x/read"}), "forbidden", 403)
    entra = {"issuer": ENTRA, "sub": "u", "aud": "api://platbook"}
    accepted("Entra user", token("rsa", **entra, scp="User.Read platbook:read"))
    identity = {**entra, "roles": ["platbook:read"], "iat": now - 300}
    accepted("Entra managed identity", token("rsa", **identity, exp=now + 86_400))
    refused("Entra, too long", token("rsa", **identity, exp=now + 86_500), "lifetime")
    refused("client_id of another issuer", token(aud=None, client_id="platbook", token_use="access"), "audience")
    refused("roles of another issuer", token(sub="u", roles=["platbook:read"]), "forbidden", 403)
    accepted("roles of another type", token(roles={"a": 1}))


def permissions():
    listing = json.dumps({"ListingKey": "7", "PostalCode": "98004", "ListPrice": 1}).encode()
    write = {"method": "PUT", "where": "/v1/listings/7", "body": listing}
    check("write", ask([("authorization", f"Bearer {token()}")], **write)[0], 200)
    reader = token(sub="reader")
    refused("27 no permission", reader, "forbidden", 403, **write)
    refused("27 scope of another", token(sub="nobody", scope="other:read"), "forbidden", 403)
    check("scope", ask([("authorization", f"Bearer {token(sub='nobody', scope='a platbook:read')}")])[0], 200)
    refused("28 foreign ZIP", reader, "forbidden", 403, where="/v1/zips/98004/listings")
    refused("28 by id", reader, "listing_not_found", 404, where="/v1/listings/7")
    refused("28 export", token(sub="reader", scope="platbook:follow"), "forbidden", 403, where="/v1/export?shard=1")
    refused("28 changes", token(sub="reader", scope="platbook:follow"), "forbidden", 403, where="/v1/changes")
    check("28 compared", ask([("authorization", f"Bearer {reader}")], where="/v1/listings?ids=7")[1], [None])
    slow = [("authorization", f"Bearer {token(sub='slow')}")]
    check("29 above its rate", sorted({ask(slow)[0] for _ in range(4)}), [200, 429])


def issuers(server):
    """Checks that tokens with cached keys keep working while issuers misbehave."""
    known = [("authorization", f"Bearer {token()}")]
    for name, issuer in (("lies", LIES), ("poses", POSES), ("sends away", SENDS_AWAY), ("stalls", STALLS)):
        asked = threading.Thread(target=refused, args=(f"an issuer that {name}", token(issuer=issuer), "not_ready", 503))
        asked.start()
        slowest = 0
        while asked.is_alive():
            from_ = time.time()
            check(f"known keys while another issuer {name}", ask(known)[0], 200)
            slowest = max(slowest, time.time() - from_)
        check(f"waits for an issuer that {name}", slowest < 2, True)
    KEYS[A]["next"] = ec.generate_private_key(ec.SECP256R1())
    until = time.time() + 40
    while ask([("authorization", f"Bearer {token('next')}")])[0] != 200:
        if time.time() > until:
            return failures.append("a new key of an issuer is not taken")
        time.sleep(0.5)
    server.shutdown()
    server.server_close()
    check("known keys of an issuer that is gone", ask(known)[0], 200)
    refused("a new key of an issuer that is gone", token(KEYS[A]["ec"], headers={"kid": "later"}), "key")


def keeps_old_file():
    """Returns whether the router has logged that it kept the previous access file."""
    with open(path("router.log")) as file:
        return "keeping old access rules" in file.read()


def status_during_reload(headers):
    """Returns the status, or None if the router aborted the response because its caller had just lost access."""
    try:
        return ask(headers)[0]
    except (http.client.RemoteDisconnected, http.client.IncompleteRead):
        return None


def revoked():
    """Checks that the access file is reloaded within seconds, unless it is invalid."""
    fresh = [("authorization", f"Bearer {token(sub='writer', jti='x')}")]
    check("before", ask(fresh)[0], 200)
    for text, wanted in ((ACCESS.replace('"old"', '"old", "writer"'), 401), ("[revoked", 401), (ACCESS, 200)):
        with open(path("access.new"), "w") as file:
            file.write(text)
        os.replace(path("access.new"), path("access.toml"))
        is_bad = "[issuers" not in text
        until = time.time() + 10
        while (status_during_reload(fresh) != wanted or keeps_old_file() < is_bad) and time.time() < until:
            time.sleep(0.2)
        check(f"access file {text[:8]!r} was read", keeps_old_file() >= is_bad, True)
        check(f"access file {text[:8]!r}", ask(fresh)[0], wanted)


def audited():
    """Checks that the audit log attributes changes to callers and contains no token."""
    with open(path("router.log")) as file:
        lines = [json.loads(line) for line in file if '"target":"audit"' in line]
    writes = [(line["subject"], line["method"], line["path"], line["status"]) for line in lines if "refused" not in line]
    check("audited writes", writes, [("writer", "PUT", "/v1/listings/7", 200)])
    check("audited refusals", {"missing", "signature", "forbidden"} <= {line.get("refused") for line in lines}, True)
    check("tokens in the log", any("eyJ" in json.dumps(line) for line in lines), False)


def openssl(*words):
    subprocess.run(["openssl", *words], check=True, capture_output=True, cwd=DIR)


def leaf(name, role=None, ca="ca", extra="", dates=()):
    """Issues a certificate with OpenSSL. `ca` is the CA directory, or None to self-sign."""
    names = f"URI:spiffe://platbook/platbook/{role}/{name}" if role else f"URI:{STORE},IP:127.0.0.1"
    config = path(f"{name}.cnf")
    with open(config, "w") as file:
        file.write(f"[req]\ndistinguished_name=dn\n[dn]\n[x]\nsubjectAltName={names}\n{extra}\n")
    key, cert, request = (path(f"{name}.{end}") for end in ("key", "crt", "csr"))
    openssl("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", key)
    openssl("req", "-new", "-key", key, "-subj", f"/CN={name}", "-out", request, "-config", config)
    if ca is None:
        openssl("x509", "-req", "-in", request, "-signkey", key, "-out", cert, "-extfile", config, "-extensions", "x")
    else:
        database = path(f"{name}.db")
        open(database, "w").close()
        with open(config, "a") as file:
            file.write(f"[ca]\ndefault_ca=d\n[d]\ndatabase={database}\nnew_certs_dir={DIR}\nrand_serial=yes\n"
                       "default_md=sha256\npolicy=p\nx509_extensions=x\n[p]\ncommonName=supplied\n")
        openssl("ca", "-batch", "-notext", "-config", config, "-cert", path(ca, "ca.crt"), "-keyfile",
                path(ca, "ca.key"), "-in", request, "-out", cert, *(dates or ("-days", "1")))
    return context(cert, key)


def over_http2() -> None:
    """curl must receive a rejection that the router sends before it has read the body."""
    for bearer, status in ((token(sub="reader"), 403), ("invalid", 401), (token(), 400)):
        for size, count in ((50, 20), (300_000, 3)):
            command = ["curl", "-sS", "--http2", "--noproxy", "*", "--max-time", "20", "-X", "PUT",
                       "--cacert", path("ca", "ca.crt"), "-H", f"authorization: Bearer {bearer}",
                       "-H", "x-deadline-ms: invalid", "--data-binary", "@-", "-o", os.devnull,
                       "-w", "%{http_version} %{http_code}", f"https://127.0.0.1:{ROUTER}/v1/listings/a"]
            for _ in range(count):
                done = subprocess.run(command, input="x" * size, capture_output=True, text=True)
                check(f"curl with {size} bytes", done.stdout + done.stderr, f"2 {status}")


def at_nodes():
    call = {"method": "POST", "where": "/rpc/map", "port": NODE, "body": b""}
    headers = [("platbook-levels", "8")]
    refused("31 no certificate on /rpc", headers, "forbidden", 403, **call)
    refused("32 router's on /raft", headers, "forbidden", 403, tls=leaf("r2", "router"), **{**call, "where": "/raft/link"})
    refused("33 client's on a node", headers, "forbidden", 403, tls=leaf("c2", "client"), **call)
    refused("34 revoked id", headers, "forbidden", 403, tls=leaf("old", "router"), **call)
    check("router's on /rpc", ask(headers, tls=leaf("r3", "router"), **call)[0], 200)
    for name, status in (("raise-level", 200), ("put-map", 403)):
        found = ask(headers, tls=leaf(name, "router"), **{**call, "where": f"/rpc/{name}"})
        check(f"router's on {name}", found[0], status)
    metrics = ask([], where="/metrics", port=NODE, tls=leaf("m", "client"))[1]
    counted = next(line for line in metrics.splitlines() if line.startswith("platbook_node_callers_refused_total"))
    check("counted", int(float(counted.split()[1])) >= 4, True)


def alerts():
    def alert(name, wanted, tls):
        try:
            found = ask([], tls=tls)[0]
        except ssl.SSLError as error:
            found = error.reason.lower().split("alert_")[-1]
        check(name, found, wanted)

    subprocess.run([PLATBOOK, "certs", "init", path("foreign")], check=True, capture_output=True)
    ago = ("-startdate", "20200101000000Z", "-enddate", "20200102000000Z")
    ahead = ("-startdate", "21200101000000Z", "-enddate", "21200102000000Z")
    alert("35 foreign CA", "unknown_ca", leaf("f", "client", "foreign"))
    alert("36 self-signed", "unknown_ca", leaf("s", "client", None))
    alert("37 expired", "certificate_expired", leaf("e", "client", dates=ago))
    alert("38 not yet valid", "certificate_expired", leaf("y", "client", dates=ahead))
    alert("39 server only", "unsupported_certificate", leaf("u", "client", extra="extendedKeyUsage=serverAuth"))
    old = context()
    old.set_ciphers("ALL:@SECLEVEL=0")
    old.minimum_version, old.maximum_version = ssl.TLSVersion.TLSv1_1, ssl.TLSVersion.TLSv1_1
    alert("40 TLS 1.1", "protocol_version", old)


def server(*words, **options):
    log = open(path(f"{words[0]}.log"), "a")
    return subprocess.Popen([PLATBOOK, *words], stdout=log, stderr=log, **options)


def issue(role, name, out):
    words = [PLATBOOK, "certs", "issue", role, name, "--ca", path("ca"), "--out", path(out)]
    subprocess.run(words, check=True, capture_output=True)


def main():
    publisher = http.server.ThreadingHTTPServer(("127.0.0.1", ISSUERS), Issuer)
    threading.Thread(target=publisher.serve_forever, daemon=True).start()
    subprocess.run([PLATBOOK, "certs", "init", path("ca")], check=True, capture_output=True)
    leaf("store")
    os.mkdir(path("n"))
    for made, wanted in (("store.crt", "n/tls.crt"), ("store.key", "n/tls.key"), ("ca/ca.crt", "n/ca.crt")):
        shutil.copy(path(made), path(wanted))
    os.chmod(path("n/tls.key"), 0o600)
    issue("router", "a", "r")
    with open(path("access.toml"), "w") as file:
        file.write(ACCESS)
    node, access = f"127.0.0.1:{NODE}", ["--auth", "--access", path("access.toml")]
    running = [
        server("node", "--id", "1", "--data", path("data"), "--listen", node, "--peers", f"1={node}", "--tls", path("n"), *access),
        server("router", "--listen", f"127.0.0.1:{ROUTER}", "--nodes", node, "--tls", path("r"), *access),
    ]
    try:
        until = time.time() + 60
        while True:
            try:
                if ask([], where="/readyz")[0] == 200:
                    break
            except OSError:
                pass
            assert time.time() < until and all(process.poll() is None for process in running), "not ready"
            time.sleep(0.1)
        for part in (tokens, providers, permissions, audited, over_http2, at_nodes, alerts, revoked):
            part()
        issuers(publisher)
        os.replace(path("n", "tls.key"), path("r", "tls.key"))
        started = server("router", "--listen", f"127.0.0.1:{SECOND}", "--nodes", node, "--tls", path("r"))
        check("41 key of another certificate", started.wait(20), 2)
    finally:
        for process in running:
            process.terminate()
        for process in running:
            process.wait(20)
    print("\n".join(failures) or "every row as it should be")
    sys.exit(bool(failures))


main()
