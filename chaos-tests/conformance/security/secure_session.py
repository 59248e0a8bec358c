"""A differential session with several users."""
import keys
import raw
from session import Session
from values import SIDES


class SecureSession(Session):
    """The connection `main` is the super user's. A user's connection has the user's name, and any other starts without a login."""

    def __init__(self, addresses, scenario):
        super().__init__(addresses, 1, scenario, trace=False)
        self.users, self.apis = {"main": "admin"}, set()

    def connect(self, name="main"):
        if name not in self.connections:
            self.connections[name] = {side: raw.Connection(side, self.addresses[side], self.users.get(name)) for side in SIDES}
        return self.connections[name]

    def send(self, api, *arguments, **fields):
        self.apis.add(api)
        return super().send(api, *arguments, **fields)

    def new_user(self, name):
        """Creates a user without ACLs, and returns its name. It has the password of `app`."""
        user = self.prefix + name
        self.users[user] = user
        self.change("AlterUserScramCredentials", 0, "a new user", deletions=[], upsertions=[raw.credential(user, keys.password("app"))])
        return user

    def change(self, api, version, case, **fields):
        """As `write`, and waits until the change takes effect."""
        response = self.write(api, version, case, **fields)
        self.await_metadata()
        return response
