//! The work that a replica has done, for `ctl top` and `ctl balance`.

use coracle_control::ShardLoad;

use crate::group::Group;

impl Group {
    pub(crate) const fn load(&self) -> ShardLoad {
        self.load.get()
    }

    pub(crate) fn count_script_time(&self, usec: u64) {
        let mut load = self.load.get();
        load.script_us += usec;
        self.load.set(load);
    }

    #[inline]
    pub(crate) fn count_reads(&self, reads: u64, elements: u64) {
        let mut load = self.load.get();
        (load.reads, load.elements) = (load.reads + reads, load.elements + elements);
        self.load.set(load);
    }
}
