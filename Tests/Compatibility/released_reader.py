"""Follows the tutorials of a release. Texts for people can change, so it expects today's version of those that have."""

import re

from test_tutorials import Reader


class ReleasedReader(Reader):
    def run(self, command, shown):
        # A suggested command has a line of its own.
        super().run(command, re.sub(r"(?m)^( *)(→ .*:) (gaia .*)$", r"\1\2\n\1    \3", shown))
