"""Valid and almost valid requests for SCRAM credentials and client quotas. The state is described after each."""
import json

import raw

EXACT, DEFAULT, ANY = range(3)


def scram_users(session):
    one, two, missing = (session.prefix + name for name in ("one", "two", "missing"))
    sha256, sha512 = raw.SCRAM

    def upsertion(user=one, mechanism=sha256, **fields):
        return raw.credential(user, "a password", mechanism) | fields

    def deletion(user=one, mechanism=1):
        return {"name": user, "mechanism": mechanism}

    def keep(response):
        results = [item for item in response["results"] if item["user"].startswith(session.prefix) or not item["user"]]
        return response | {"results": results}

    def describe(case, names):
        session.read("DescribeUserScramCredentials", 0, case, keep, users=names and [{"name": name} for name in names])

    for case, (upsertions, deletions) in {
        "two users": ([upsertion(), upsertion(two, iterations=16384)], []),
        "a second mechanism": ([upsertion(mechanism=sha512, iterations=8192)], []),
        "a replacement": ([upsertion(iterations=5000)], []),
        "too few iterations": ([upsertion(iterations=4095)], []),
        "too many iterations": ([upsertion(iterations=16385)], []),
        "one user of two is invalid": ([upsertion(iterations=1), upsertion(two, iterations=6000)], []),
        "an empty name": ([upsertion("")], []),
        "deleting an empty name": ([], [deletion("")]),
        "the mechanism 0": ([upsertion() | {"mechanism": 0}], []),
        "deleting the mechanism 3": ([], [deletion(mechanism=3)]),
        "one credential twice": ([upsertion(), upsertion()], []),
        "both mechanisms at once": ([upsertion(iterations=5000), upsertion(mechanism=sha512, iterations=8192)], []),
        "set and deleted": ([upsertion()], [deletion()]),
        "deleting a missing user": ([], [deletion(missing)]),
        "deleting a missing mechanism": ([], [deletion(two, 2)]),
        "deleting one of two credentials": ([], [deletion()]),
        "deleting the last credential": ([], [deletion(two)]),
        "nothing": ([], []),
    }.items():
        session.read("AlterUserScramCredentials", 0, case, keep, upsertions=upsertions, deletions=deletions)
        session.await_metadata()
        describe(f"after {case}", [one, two])
    for case, names in {"all users": None, "an empty list": [], "a missing user": [one, missing], "a user twice": [one, one, two]}.items():
        describe(case, names)


def quotas(session):
    """The rates are too high to throttle the session itself."""
    user, client = {"user": session.prefix + "user"}, {"client-id": session.prefix + "client"}
    rate = {"producer_byte_rate": 10**9}

    def keep(response):
        def entry(item):
            entity = sorted(f"{part['entity_type']}={part['entity_name']}".replace(session.prefix, "") for part in item["entity"])
            return item | {"name": json.dumps(entity), "entity": None}

        entries = response.get("entries")
        return response | {"entries": entries and [entry(item) for item in entries if "third" not in str(item["entity"])]}

    def describe(case, *components, strict=False):
        components = [dict(zip(("entity_type", "match_type", "match"), component)) for component in components]
        session.read("DescribeClientQuotas", session.random.randint(0, 1), case, keep, components=components, strict=strict)

    def alter(case, *entries, validate_only=False):
        session.read("AlterClientQuotas", session.random.randint(0, 1), case, keep, entries=list(entries), validate_only=validate_only)
        session.await_metadata()
        describe(f"after {case}")

    default_user, default_client = {"user": None}, {"client-id": None}
    entities = [user, client, default_user, default_client, user | client, user | default_client, default_user | client,
                default_user | default_client]
    alter("only validating", raw.quota(user, **rate), validate_only=True)
    alter("every kind of entity", *(raw.quota(entity, **rate) for entity in entities))
    alter("a second quota", raw.quota(user, consumer_byte_rate=2 * 10**9))
    for case, value in {"zero": 0, "a negative rate": -1, "a fraction": 10**9 + 0.5, "more than 63 bits": 1e30}.items():
        alter(case, raw.quota(user, producer_byte_rate=value))
    alter("an unknown key", raw.quota(user, byte_rate=1000), raw.quota(client, consumer_byte_rate=10**9))
    alter("an unknown entity type", raw.quota({"group": "g"}, **rate))
    alter("no entity", raw.quota({}, **rate))
    alter("an empty name", raw.quota({"user": ""}, producer_byte_rate=None))
    alter("a user with an address", raw.quota(user | {"ip": "192.0.2.7"}, **rate))
    once = raw.quota(user, **rate)
    alter("a key twice", once | {"ops": once["ops"] * 2})
    alter("an entity twice", once, once)
    alter("no change", raw.quota(user))
    alter("removing a missing quota", raw.quota(default_user, consumer_byte_rate=None))

    users, clients = ([(kind, EXACT, name), (kind, DEFAULT, None), (kind, ANY, None)] for kind, name in (user | client).items())
    for components in [[], *([item] for item in users + clients), *([one, other] for one in users for other in clients)]:
        for strict in (False, True):
            describe(f"{[component[:2] for component in components]}, strict: {strict}", *components, strict=strict)
    for case, components in {
        "an unknown entity type": [("group", ANY, None)],
        "an entity type twice": users[:2],
        "an exact match without a name": [("user", EXACT, None)],
        "a default with a name": [("user", DEFAULT, "name")],
        "an unknown match type": [("user", 3, None)],
    }.items():
        describe(case, *components)
    alter("removing all", *(raw.quota(entity, producer_byte_rate=None, consumer_byte_rate=None) for entity in entities))
