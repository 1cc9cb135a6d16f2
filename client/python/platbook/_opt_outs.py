"""Guesses whether a stored field restricts the display of its listing. Performs no I/O.

Only an administrator may ask the store why a listing is hidden. These patterns cover the catalog's
display flags and their common variants, and err towards an opt-out.
"""

import re

DEPTH_MAX = 6
# Names are compared in lower case and without separators.
HIDES = re.compile(
    "opt(ed|s)?out|hide|hidden|suppress|withh[eo]ld|undisclosed|unpublish|invisible|unlisted|"
    "confidential|nonpublic|mustremove|officeexclusive|^(is)?private(listing)?(yn|flag)?$"
)
SHOWS = re.compile(
    "displ|disp(addr|list)|show(?!ing|er)|publi[sc]|visib|advert|permadv|disclose|canview|"
    "internet|onweb|online|idx|vow|avm|optin|zestimate"
)
NEGATES = re.compile("^no|not|dont|never|block|restrict|exclude|prohibit|disa(ble|llow)|remove")
# These list the permitted uses.
LICENCES = ("mlgcanuse", "feedtypes")
# The flags within these concern one photo or agent, which is erased along with them.
NOT_THE_LISTING = re.compile("media|photos|agent|office")
YES = re.compile("true|t|yes|y|1|on")
NO = re.compile("false|f|no|n|0|off")
FORBIDS = re.compile(
    r"(do not|don't|not|no|never) \w+|.* (without|no) address|"
    "hid(e|den)|private|denied|withheld|opt(ed)?.?out|none"
)


def is_opt_out(name: str, value: object, depth: int = 0) -> bool:
    """Returns whether erasing a field could publish what a seller or provider has withheld."""
    folded = re.sub("[^a-z0-9]", "", name.lower())
    text = str(value).strip().lower()
    if value is None or not text:
        return False
    if folded.endswith(LICENCES):
        return "idx" not in text
    if isinstance(value, dict | list):
        if depth == DEPTH_MAX or NOT_THE_LISTING.search(folded):
            return False
        # An object lends its name to its members.
        members = value.items() if isinstance(value, dict) else (("", one) for one in value)
        return any(is_opt_out(name + inner, one, depth + 1) for inner, one in members)
    shows = SHOWS.search(folded)
    if HIDES.search(folded) or (shows and NEGATES.search(folded)):
        permitting, restricting = NO, YES
    elif shows:
        permitting, restricting = YES, NO
    else:
        return False
    # The store withholds a listing whose flag it cannot read. Other names may hold any text.
    if folded.endswith(("yn", "canview")):
        return not permitting.fullmatch(text)
    return bool(restricting.fullmatch(text) or (permitting is YES and FORBIDS.fullmatch(text)))
