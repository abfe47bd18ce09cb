"""Which parallel process runs which case."""

from xdist.scheduler import LoadScopeScheduling

from tests.tiers import durations, features
from tests.tiers.groups import group


class Groups(LoadScopeScheduling):
    """Each group runs in one process. The longest begin first, so that no process is left alone at the end.

    Only half of the processes run Patroni at a time: its tests wait much, but its idle clusters fill two cores.
    """

    _is_sorted = False

    def _split_scope(self, nodeid):
        return group(nodeid)

    def _assign_work_unit(self, node):
        if not self._is_sorted:
            self._is_sorted, known = True, durations.load()
            for name in sorted(self.workqueue, key=lambda name: -known.of_group(list(self.workqueue[name]))):
                self.workqueue.move_to_end(name)
        others = [work for other, work in self.assigned_work.items() if other is not node]
        is_full = sum(any(map(_needs_patroni, work.values())) for work in others) >= len(self.nodes) // 2
        if name := next((name for name, cases in self.workqueue.items() if _needs_patroni(cases) != is_full), None):
            self.workqueue.move_to_end(name, last=False)
        super()._assign_work_unit(node)


def _needs_patroni(cases):
    """Whether a group has cases left that run over hosts."""
    return any(features.of_case(case)[1] == "hosts" for case, is_done in cases.items() if not is_done)
