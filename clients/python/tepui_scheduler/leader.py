"""Leader discovery: chooses the master to try next. It does no I/O."""

import re
from collections.abc import Sequence


def _parse_address(master: str) -> str | None:
    match = re.fullmatch(r"(?:http://)?((?:[\w.-]+|\[[\w:.%]+\]):(\d{1,5}))", master.strip(), re.ASCII)
    return match[1] if match and 0 < int(match[2]) < 65536 else None


class MasterSelector:
    """The known masters, and the one to try now."""

    def __init__(self, masters: str | Sequence[str]) -> None:
        self._configured: list[str] = []
        for master in masters.split(",") if isinstance(masters, str) else masters or [""]:
            if not (address := _parse_address(master)):
                raise ValueError(f"masters: expected host:port, got {master!r}")
            self._configured.append(address)
        self._known = self._configured
        self._position = 0
        # The presumed leader. It is tried first, once.
        self._hint: str | None = None
        self._dead: str | None = None

    @property
    def current(self) -> str:
        return self._hint or self._known[self._position]

    @property
    def dead_leader(self) -> str | None:
        """The failed leader that other masters should not redirect to."""
        return self._dead if self._dead != self.current else None

    def found_leader(self, masters: Sequence[str]) -> None:
        """Records that the current master leads, and the masters that it knows."""
        leader = self.current
        self._known = list(dict.fromkeys([*self._configured, *filter(None, map(_parse_address, masters))]))
        self._position = self._known.index(leader) if leader in self._known else 0
        self._hint, self._dead = leader, None

    def follow_redirect(self, leader: str) -> bool:
        """Follows only one redirect in a row, so that masters that name each other cause no busy loop."""
        address = _parse_address(leader)
        if self._hint or address in (None, self.current):
            return False
        self._hint = address
        return True

    def advance(self, is_dead: bool) -> None:
        """Moves on to the next master. A dead one is reported for one attempt only, since it may come back."""
        self._dead = self.current if is_dead else None
        if self.current == self._known[self._position]:
            self._position = (self._position + 1) % len(self._known)
        self._hint = None
