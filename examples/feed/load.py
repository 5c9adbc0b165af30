"""People who post, and answer what others posted, through whichever node is near, while the network is cut.

Invariant: posts made on any side of a cut are all there once it heals, once each, on every node; and nobody sees an
answer without the post that it answers.
"""

import pathlib
import random
import sys
import time
from collections import Counter

from quorate import Client, Keyspace, Session

from wall import CONTRACT, Post, open_feed, publish, wall

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

POSTS_PER_WALL = 100
"""After this many posts an author continues under another name, since a wall is one value and is read whole."""
PATIENCE_S = 0.5
"""A node that lacks what its reader has seen is given so long to get it."""
HEALS_WITHIN_S = 30.0


class Person:
    """A user with one device per node, who mostly uses the home node. The devices share a session unless `broken`."""

    def __init__(self, name: str, home: int, nodes: list[str], dice: random.Random, broken: bool) -> None:
        self.name, self.home, self.dice = name, home, dice
        session = Session()
        clients = [Client(node, deadline_s=PATIENCE_S, session=Session() if broken else session) for node in nodes]
        self.devices = [open_feed(client) for client in clients]
        self.posted: list[Post] = []
        self.alone: list[str] = []

    def device(self) -> Keyspace:
        """The one at hand."""
        return self.devices[self.home] if self.dice.random() < 0.7 else self.dice.choice(self.devices)

    def wall(self) -> str:
        """The name under which the next post appears."""
        return f"{self.name}-{len(self.posted) // POSTS_PER_WALL}"

    def post(self, answers: str | None = None) -> None:
        """Says something."""
        self.posted.append(publish(self.device(), self.wall(), f"post {len(self.posted)}", answers))

    def act(self, people: list[Person]) -> None:
        """Posts, or visits somebody."""
        if self.dice.random() < 0.3:
            self.post()
        else:
            self.visit(self.dice.choice(people))

    def visit(self, other: Person) -> None:
        """Reads what another posted last, looks for what that answers, and answers it perhaps."""
        newest = next(iter(wall(self.device(), other.wall())), None)
        if newest is None:
            return
        if newest.answers is not None:
            author = newest.answers.split("/")[0]
            if newest.answers not in [post.id for post in wall(self.device(), author)]:
                self.alone.append(f"{self.name} saw {newest.id} without {newest.answers}, which it answers")
        if self.dice.random() < 0.5:
            self.post(answers=newest.id)


def findings(feeds: list[Keyspace], people: list[Person]) -> list[str]:
    """Returns the violations of the invariant, on any node."""
    wrong = []
    said = [post for person in people for post in person.posted]
    authors = sorted({name.split("/")[0] for post in said for name in (post.id, post.answers or post.id)})
    for node, feed in enumerate(feeds):
        posts = [post for author in authors for post in wall(feed, author, read="eventual")]
        shown = Counter(post.id for post in posts)
        missing = [post.id for post in said if post.id not in shown]
        wrong += [f"node {node} lacks {post}, which was acknowledged" for post in missing]
        wrong += [f"node {node} has {post} {times} times" for post, times in shown.items() if times > 1]
        wrong += [
            f"node {node} lacks {post.answers}, which was answered"
            for post in posts
            if post.answers and post.answers not in shown
        ]
    return wrong


def settled(feeds: list[Keyspace], people: list[Person]) -> list[str]:
    """Returns the violations that remain after the nodes have had time to converge."""
    until = time.monotonic() + HEALS_WITHIN_S
    while (wrong := findings(feeds, people)) and time.monotonic() < until:
        time.sleep(0.1)
    return wrong


def main() -> int:
    """Lets people talk for a while, lets the network heal, and looks at every node."""
    given = fire.options(__doc__, "--without-token", "devices do not tell each other what their owner has seen")
    dice, run = random.Random(given.seed), f"{given.seed:08x}"
    print(f"seed {given.seed}")
    with fire.cut_off(given, "feed", CONTRACT) as (nodes, heal):
        people = [
            Person(f"{run}-{number}", number % len(nodes), nodes, random.Random(dice.random()), given.broken)
            for number in range(given.clients)
        ]
        _, refused = fire.at_once(given.clients, given.seconds, lambda number: people[number].act(people))
        heal()
        wrong = [finding for person in people for finding in person.alone]
        wrong += settled([open_feed(Client(node)) for node in nodes], people)
        posts = sum(len(person.posted) for person in people)
        return fire.verdict(f"{posts} posts, {posts / given.seconds:.0f}/s; {refused} calls refused", wrong)


if __name__ == "__main__":
    sys.exit(main())
