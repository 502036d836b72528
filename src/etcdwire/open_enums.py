"""Enumerations of which members accept any number."""

import enum


class OpenEnum(enum.IntEnum):
    """Its field may hold a number that has no name."""

    @classmethod
    def name_of(cls, number: int, unknown: str = "") -> str:
        """A number without a name is called ``unknown``, or else by its digits."""
        return next((kind.name for kind in cls if kind == number), unknown or str(number))
