"""Two tenants on one node, and what their tests share."""

import contextlib

from system.security.secure_node import SecureNode, basic

ALICE, BOB = basic("alice"), basic("bob")
ROWS = 20_000


@contextlib.contextmanager
def tenant_node(args, *flags):
    """`alice` owns the database `a` and `bob` owns `b`. Each has a table `t`."""
    with SecureNode(args.gamay, "--secure", *flags) as node:
        (node.folder / "t.csv").write_text("n,label\n" + "".join(f"{n},label{n % 100}\n" for n in range(ROWS)))
        for user, database in (("alice", "a"), ("bob", "b")):
            node.gamay("ingest", "t.csv", "--table", f"{database}.t")
            node.user(user, tables=[f"{database}.*"])
        yield node


def rows(node, who, sql):
    response = node.sql(who, sql)
    assert response["exceptions"] == [], response["exceptions"]
    return response["resultTable"]["rows"]


def error_code(response):
    return response["exceptions"][0]["errorCode"] if response["exceptions"] else 0


def configure(node, key, value):
    return node.call(node.admin, "POST", "/cluster/configs", {key: value})


def assert_refused(reply, status, text):
    assert reply.status == status and text in reply.text, reply
