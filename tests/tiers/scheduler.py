"""Which parallel process runs which case."""

from xdist.scheduler import LoadScopeScheduling

from tests.tiers import durations
from tests.tiers.groups import group


class Groups(LoadScopeScheduling):
    """Each group runs in one process. The longest begin first, so that no process is left alone at the end."""

    _is_sorted = False

    def _split_scope(self, nodeid):
        return group(nodeid)

    def _assign_work_unit(self, node):
        if not self._is_sorted:
            self._is_sorted, known = True, durations.load()
            for name in sorted(self.workqueue, key=lambda name: -known.of_group(list(self.workqueue[name]))):
                self.workqueue.move_to_end(name)
        super()._assign_work_unit(node)
