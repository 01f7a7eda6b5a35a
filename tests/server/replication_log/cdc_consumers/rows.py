"""Puts the table of a stream processor into SQLite, with the `apply` of the example, which precedes this code."""

import collections

counts = collections.Counter()


def count_row(row, is_added):
    """Applies one change of the table. A removal must name a row that the table has, with all its columns."""
    text = json.dumps(row, sort_keys=True)
    counts[text] += 1 if is_added else -1


def commit_rows():
    assert set(counts.values()) <= {0, 1}, counts
    rows = {}
    for row in map(json.loads, +counts):
        primary_key = row["db"], row["key"], row["part"]
        assert primary_key not in rows, row
        rows[primary_key] = row

    db.execute("DELETE FROM keys")
    db.execute("DELETE FROM elements")
    for _, row in sorted(rows.items()):
        apply(json.dumps({"payload": row}), json.dumps({"payload": {"after": row}}))
    db.commit()
