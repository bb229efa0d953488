#!/usr/bin/env python3
"""A preprocessor for mdBook. The book has only the users' pages, so a link to the internals, or out of docs/, would
lead nowhere in it. Such a link becomes its text, followed by the file's path in the repository."""

import json
import posixpath
import re
import sys
from typing import Any

LINK = re.compile(r"\[([^\[\]]+)\]\(([^():#\s]+\.md)(?:#[^()\s]*)?\)")


def replace_links(page: str, content: str) -> str:
    def replace(link: re.Match[str]) -> str:
        text, target = link.groups()
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), target))
        is_in_book = path.startswith("docs/") and not path.startswith("docs/internals/")
        return link[0] if is_in_book else f"{text} (`{path}`)"

    return LINK.sub(replace, content)


def visit(items: list[Any]) -> None:
    for item in items:
        # The other items are separators and the titles of parts.
        if isinstance(item, dict) and "Chapter" in item:
            chapter = item["Chapter"]
            page = chapter["source_path"].replace("\\", "/")
            chapter["content"] = replace_links(page, chapter["content"])
            visit(chapter["sub_items"])


# mdBook first asks, by arguments, whether a renderer is supported. All are.
if len(sys.argv) == 1:
    _context, book = json.load(sys.stdin.buffer)
    visit(book["items"])
    json.dump(book, sys.stdout)
