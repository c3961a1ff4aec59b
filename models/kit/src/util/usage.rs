//! CPU time and memory use of a run, as reported by the operating system.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// CPU time and memory of this process at one moment; zero where unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    cpu_seconds: f64,
    resident_bytes: u64,
}

/// `/proc` counts CPU time in hundredths of a second on every Linux that Rust runs on.
const TICKS_PER_SECOND: f64 = 100.0;

impl Usage {
    /// The usage so far.
    pub(crate) fn now() -> Self {
        Self { cpu_seconds: cpu_seconds().unwrap_or(0.0), resident_bytes: resident_bytes().unwrap_or(0) }
    }

    /// Resident memory, in bytes.
    #[cfg(feature = "cli")]
    pub(crate) const fn resident_bytes(self) -> u64 {
        self.resident_bytes
    }

    /// CPU seconds since `self` was taken, and the growth of resident memory in bytes.
    pub(crate) fn since(self) -> (f64, u64) {
        self.until(Self::now())
    }

    /// CPU seconds from `self` to `now`, and the growth of resident memory in bytes.
    pub(crate) fn until(self, now: Self) -> (f64, u64) {
        (
            (now.cpu_seconds - self.cpu_seconds).max(0.0),
            now.resident_bytes.saturating_sub(self.resident_bytes),
        )
    }
}

#[allow(clippy::cast_precision_loss, reason = "ticks of a hundredth of a second")]
fn cpu_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Split after the last `)`, because the process name in parentheses may contain spaces. User and system
    // time are fields 14 and 15 of the line.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) as f64 / TICKS_PER_SECOND)
}

/// The resident memory of this process, if the operating system reports it.
#[cfg(target_os = "linux")]
pub(crate) fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024)
}

/// The resident memory of this process, if the operating system reports it.
#[cfg(not(target_os = "linux"))]
pub(crate) fn resident_bytes() -> Option<u64> {
    memory_stats::memory_stats().map(|memory| memory.physical_mem as u64)
}

/// Whether this process uses four fifths of the memory of its machine or container. The remaining fifth is
/// headroom for a hash table that doubles, and for building the report. False if either size is unknown.
pub(crate) fn is_memory_nearly_full() -> bool {
    static CAPACITY: LazyLock<Option<u64>> =
        LazyLock::new(|| capacity_bytes(&|path| fs::read_to_string(path).ok()));
    CAPACITY.is_some_and(|capacity| resident_bytes().is_some_and(|used| used >= capacity / 5 * 4))
}

/// The memory available to this process on Linux: the machine's total or the lowest cgroup limit, whichever
/// is less. `read` returns the text of a file, and is replaced in tests.
fn capacity_bytes(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let number = |text: &str| text.split_whitespace().next()?.parse::<u64>().ok();
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| number(text.split_once("MemTotal:")?.1));
    let mut limits = Vec::from_iter(machine.map(|kibibytes| kibibytes.saturating_mul(1024)));
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // Check every ancestor of our cgroup, because their limits apply too. That includes the root, which
        // inside a container is the container's own cgroup.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        limits.extend(groups.filter_map(|group| number(&read(&Path::new(root).join(group).join(file))?)));
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_known_limit_is_the_capacity() {
        let capacity = |groups: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal:  8 kB\nMemFree: 1 kB"),
                ("/proc/self/cgroup", groups),
                ("/sys/fs/cgroup/job/step/memory.max", "max\n"),
                ("/sys/fs/cgroup/job/memory.max", "4000\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
            ];
            capacity_bytes(&|path| Some(files.iter().find(|(name, _)| Path::new(name) == path)?.1.to_owned()))
        };
        assert_eq!(capacity("0::/"), Some(8192));
        assert_eq!(capacity("0::/job/step"), Some(4000));
        assert_eq!(capacity("5:cpu:/job\n4:memory:/docker/1"), Some(3000));
        assert_eq!(capacity_bytes(&|_| None), None);
    }
}
