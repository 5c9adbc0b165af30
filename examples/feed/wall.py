"""A social feed on which everybody can post at every moment, also while the network is cut.

usage: wall.py [--endpoints http://127.0.0.1:7400,...]     (ann posts, bob answers through another node, eve reads both)
"""

import argparse
import json
import time
import uuid
from dataclasses import asdict, dataclass

from quorate import Client, Keyspace

CONTRACT = {
    "replication": "leaderless",
    "on_partition": "accept",
    "ack": "leader",
    "read": "causal",
    "values": "sorted_set",
}


@dataclass(frozen=True)
class Post:
    """Something that somebody said."""

    author: str
    text: str
    answers: str | None = None
    """The post that this one answers; None if it answers none."""
    id: str = ""


def open_feed(client: Client) -> Keyspace:
    """Walls only grow, and a post that is sent twice is there once: so it can be sent until it is answered."""
    return client.keyspace("feed", resend="always")


def publish(feed: Keyspace, author: str, text: str, answers: str | None = None) -> Post:
    """Puts a post on its author's wall, at whichever node."""
    post = Post(author, text, answers, id=f"{author}/{uuid.uuid4()}")
    feed.sorted_set(f"wall/{author}").score(json.dumps(asdict(post)), time.time())
    return post


def wall(feed: Keyspace, author: str, *, read: str | None = None) -> list[Post]:
    """Returns an author's posts, the newest first."""
    members = feed.sorted_set(f"wall/{author}").get(descending=True, read=read).value
    return [Post(**json.loads(member)) for member, _ in members]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400,http://127.0.0.1:7401,http://127.0.0.1:7402")
    nodes = parser.parse_args().endpoints.split(",")
    with Client(nodes[0]) as ann, Client(nodes[1]) as bob, Client(nodes[-1]) as eve:
        for person in (ann, bob, eve):
            person.create_keyspace("feed", CONTRACT)  # each answers once it can be used there
        question = publish(open_feed(ann), "ann", "Who comes to the lake?")
        bob.session.join(ann.session.export())  # as it does with the page on which bob reads the question
        publish(open_feed(bob), "bob", "I do!", answers=question.id)
        eve.session.join(bob.session.export())
        for post in wall(open_feed(eve), "bob") + wall(open_feed(eve), "ann"):
            print(f"{post.author}: {post.text}")
