"""Generators that draw their choices from a list, so that a failing example can be shrunk."""

import random


class Choices:
    """Replays `prefix`, then draws from `seed` or, without one, chooses 0. The simplest option comes first."""

    def __init__(self, seed=None, prefix=()):
        self.random = None if seed is None else random.Random(seed)
        self.prefix, self.made = prefix, []

    def below(self, count):
        if len(self.made) < len(self.prefix):
            choice = self.prefix[len(self.made)] % count
        else:
            choice = self.random.randrange(count) if self.random else 0
        self.made.append(choice)
        return choice

    def one_of(self, options):
        return options[self.below(len(options))]

    def call_one_of(self, *options):
        return self.one_of(options)()

    def one_in(self, count):
        return self.below(count) == count - 1


def shrink(generate, made, fails, attempts=400):
    """The shortest text found that still fails, by deleting and zeroing runs of choices."""
    best = generate(Choices(prefix=made))
    for size in (16, 8, 4, 2, 1, 4, 2, 1):
        at = 0
        while at < len(made) and attempts > 0:
            for replacement in ([], [0] * size):
                choices = Choices(prefix=[*made[:at], *replacement, *made[at + size :]])
                text = generate(choices)
                if len(text) < len(best):
                    attempts -= 1
                    if fails(text):
                        best, made = text, choices.made
                        break
            else:
                at += 1
    return best
