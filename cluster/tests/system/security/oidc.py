"""Login through an OpenID Connect provider that runs as its own process."""

import base64
import json
import sys
import urllib.parse

from harness import free_ports, request, wait_for
from harness.process import Process

from system.security.secure_node import SecureNode, basic, sample_node
from system.security.security_protocols import run_browser
from system.security.tenants import assert_refused, error_code, on_every_protocol, rows

VISITS = "SELECT page FROM visits ORDER BY n"
RULES = [
    {"claims": {"realm.roles": "operator"}, "user": {"role": "ADMIN"}},
    {
        "claims": {"groups": "customers"},
        "user": {
            "role": "USER",
            "tables": ["visits"],
            "permissions": ["READ"],
            "rlsFilters": {"visits": ["page IN (${pages})"]},
        },
    },
]


class Provider(Process):
    """Each start makes a new signing key."""

    def __init__(self, folder):
        (self.port,) = free_ports(1)
        super().__init__(folder / f"provider-{self.port}.log")
        self.url = f"http://127.0.0.1:{self.port}"
        self.start()

    def start(self, *flags):
        self.launch([sys.executable, "-m", "oidc_provider_mock", f"--port={self.port}", *flags])
        wait_for("the provider", lambda: request("GET", f"{self.url}/jwks").status == 200)

    def post(self, url, **form):
        return request("POST", url, urllib.parse.urlencode(form), {"Content-Type": "application/x-www-form-urlencoded"})

    def define(self, subject, **claims):
        request("PUT", f"{self.url}/users/{subject}", claims).checked()

    def token(self, subject, client="gamay", **claims):
        self.define(subject, **claims)
        common = {"client_id": client, "redirect_uri": "http://127.0.0.1/"}
        query = urllib.parse.urlencode({**common, "response_type": "code", "scope": "openid"})
        location = self.post(f"{self.url}/oauth2/authorize?{query}", sub=subject).headers["Location"]
        code = urllib.parse.parse_qs(urllib.parse.urlsplit(location).query)["code"][0]
        form = {**common, "client_secret": "hush", "grant_type": "authorization_code", "code": code}
        return self.post(f"{self.url}/oauth2/token", **form).ok()["id_token"]

    def customer(self, subject, pages, **claims):
        return "Bearer " + self.token(subject, groups=["staff", "customers"], pages=pages, **claims)


def trust(node, provider, *flags, fails=False, **changes):
    settings = {"issuer": provider.url, "clientId": "gamay", "clientSecret": "hush", "rules": RULES, **changes}
    return node.gamay("oidc", "set", *flags, stdin=json.dumps(settings), fails=fails)


def status(node, who):
    return node.call(who, "GET", "/tables").status


def encoded(fields):
    return base64.urlsafe_b64encode(json.dumps(fields).encode()).decode().rstrip("=")


def test_claims_become_permissions_and_row_filters(args):
    with sample_node(args, quic=True) as node, Provider(node.folder) as provider:
        ada = provider.customer("ada", ["shop"])
        trust(node, provider, "--dry-run")
        assert status(node, ada) == 401
        trust(node, provider)
        assert "hush" not in node.gamay("oidc", "show") + node.gamay("audit", "--json")

        assert on_every_protocol(node, "ada", ada.split()[1], VISITS) == [[["shop"]]] * 4
        assert "shop" in node.gamay("sql", VISITS, GAMAY_TOKEN=ada.split()[1])
        assert rows(node, provider.customer("ben", "home"), VISITS) == [["home"]]
        assert rows(node, provider.customer("cy", ["home", "shop"]), VISITS) == [["home"], ["shop"]]
        for sql in ("x') OR ('1' = '1", "x\\') OR TRUE OR page IN ('", "x'); --", "${pages}", "x'\n'shop"):
            assert rows(node, provider.customer("eve", sql), VISITS) == [], sql
        assert error_code(node.sql(ada, "SELECT * FROM payroll")) == 180
        assert node.call(ada, "GET", "/identityProvider").status == 403
        assert rows(node, ada, "SELECT DISTINCT user_name FROM system.query_log") == [["oidc:ada"]]

        # A subject with the name of an account gets none of its rights.
        assert node.call(provider.customer("admin", "home"), "GET", "/users").status == 403
        assert node.call(basic("ben", ada.split()[1]), "GET", "/tables").status == 401
        operator = "Bearer " + provider.token("olga", realm={"roles": ["operator"]})
        node.call(operator, "POST", "/cluster/configs", {"databaseMaxQueriesPerSecond": "-1"}).ok()
        assert node.call(node.admin, "GET", "/audit").ok()["entries"][0]["user"].startswith("oidc:olga")

        with node.joiner("broker") as broker:
            wait_for(
                "the other broker", lambda: broker.sql(ada, VISITS).get("resultTable", {}).get("rows") == [["shop"]]
            )

        trust(node, provider, rules=RULES[:1])
        assert [status(node, who) for who in (ada, operator)] == [401, 200]
        node.gamay("oidc", "delete")
        assert status(node, operator) == 401


def test_only_tokens_of_the_provider_are_accepted(args):
    with sample_node(args) as node, Provider(node.folder) as provider, Provider(node.folder) as stranger:
        trust(node, provider)
        ada = provider.customer("ada", "shop")
        header, payload, signature = ada.split()[1].split(".")
        claims = json.loads(base64.urlsafe_b64decode(payload + "=="))
        for name, who in {
            "changed": f"Bearer {header}.{encoded({**claims, 'pages': 'home'})}.{signature}",
            "unsigned": f"Bearer {encoded({'alg': 'none'})}.{payload}.",
            "symmetric": f"Bearer {encoded({'alg': 'HS256'})}.{payload}.{signature}",
            "other issuer": stranger.customer("ada", "shop"),
            "other audience": provider.customer("ada", "shop", client="other"),
            "no rule": "Bearer " + provider.token("ada", groups=["staff"]),
            "no claim for the filter": "Bearer " + provider.token("ada", groups=["customers"]),
        }.items():
            assert status(node, who) == 401, name

        provider.kill()
        assert status(node, ada) == 200
        provider.start()
        renewed = provider.customer("ada", "shop")
        wait_for("the new key", lambda: status(node, renewed) == 200)
        assert status(node, ada) == 401

        provider.kill()
        provider.start("--token-max-age=-20")
        brief = provider.customer("ada", "shop")
        wait_for(
            "the token to expire", lambda: status(node, brief) == 401 and "it has expired" in node.output(), pause=0.5
        )


def test_wrong_settings_are_refused(args):
    def with_filter(condition):
        return {"rules": [{"claims": {}, "user": {"role": "USER", "rlsFilters": {"t": [condition]}}}]}

    with SecureNode(args.gamay, "--secure") as node, Provider(node.folder) as provider:
        for changes, message in (
            ({"issuer": "http://login.invalid"}, "https://"),
            ({"issuer": f"{provider.url}/absent"}, "404"),
            ({"rules": []}, "rules"),
            ({"clientID": "x"}, "clientID"),
            (with_filter("page = '${page}'"), "without quotes"),
            (with_filter("page = = ${page}"), "row filter"),
        ):
            assert message in trust(node, provider, fails=True, **changes), changes
        assert_refused(node.call(None, "GET", "/auth/oidc/login"), 404, "no identity provider")


def test_console_login_through_the_provider(args):
    with sample_node(args) as node, Provider(node.folder) as provider:
        trust(node, provider)
        provider.define("ada", groups=["customers"], pages="shop")

        def begin():
            reply = node.call(None, "GET", "/auth/oidc/login")
            back = provider.post(reply.headers["Location"], sub="ada").headers["Location"]
            return back.removeprefix(node.url()), {"Cookie": reply.headers["Set-Cookie"].split(";")[0]}

        (path, cookie), (_, other_cookie) = begin(), begin()
        finish = [node.call(None, "GET", path, headers=given).status for given in ({}, other_cookie, cookie, cookie)]
        assert finish == [403, 403, 303, 502], finish
        run_browser(args, node, "console_oidc.js")
