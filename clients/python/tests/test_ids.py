from __future__ import annotations

import os
from uuid import UUID

import pytest

from horolog._ids import IDS_PER_FETCH, uuid


def random_part(id: str) -> str:
    return id[14:]


def test_ids_are_distinct_uuids_of_version_7() -> None:
    ids = [uuid() for _ in range(3 * IDS_PER_FETCH)]
    assert all(str(UUID(id)) == id and UUID(id).version == 7 for id in ids)
    assert len(set(map(random_part, ids))) == len(ids)


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_forked_child_does_not_repeat_its_parents_ids() -> None:
    # In at least one round, the child inherits unused random bytes.
    for _ in range(3):
        reader, writer = os.pipe()
        if not (child := os.fork()):
            os.write(writer, uuid().encode())
            os._exit(0)
        os.close(writer)
        with open(reader) as pipe:
            assert random_part(str(UUID(pipe.read()))) != random_part(uuid())
        os.waitpid(child, 0)
