//! The memory that Linux allows this process, and the memory that it uses. Other systems report neither.

use std::fs::read_to_string;
use std::path::Path;

/// The machine's memory in bytes, or the lowest limit of this process's control groups if that is less.
pub fn available() -> Option<u64> {
    let machine = kibibytes(&read_to_string("/proc/meminfo").ok()?, "MemTotal:")?;
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    Some(group_limit(&groups, Path::new("/sys/fs/cgroup")).map_or(machine, |limit| limit.min(machine)))
}

/// The resident memory of this process in bytes.
pub(crate) fn resident() -> Option<u64> {
    kibibytes(&read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// Parses a line like `VmRSS: 2048 kB` into bytes.
fn kibibytes(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// The lowest limit of the groups in `/proc/self/cgroup` and their ancestors. A container may see only its own group,
/// mounted at `root`, so missing directories are skipped.
fn group_limit(groups: &str, root: &Path) -> Option<u64> {
    let mut limits: Vec<u64> = Vec::new();
    for line in groups.lines() {
        let Some((controllers, path)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':')) else {
            continue;
        };
        // Above `memory.high` the kernel throttles a process until it all but stops.
        let (hierarchy, files): (_, &[&str]) = match controllers {
            "" => (root.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            for file in files {
                // A group without a limit has the word "max".
                let text = read_to_string(hierarchy.join(group).join(file)).unwrap_or_default();
                limits.extend(text.trim().parse::<u64>().ok());
            }
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn sizes_are_reported_in_bytes() {
        assert_eq!(kibibytes("VmSize:\t 9000 kB\nVmRSS:\t    2048 kB\n", "VmRSS:"), Some(2 << 20));
        assert_eq!(kibibytes("VmSize:\t 9000 kB\n", "VmRSS:"), None);
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_applies() {
        let root = std::env::temp_dir().join(format!("accordd-cgroups-{}", std::process::id()));
        let files = [
            ("system.slice/memory.max", "3000\n"),
            ("system.slice/a.service/memory.max", "max\n"),
            ("system.slice/b.service/memory.max", "2000\n"),
            ("system.slice/b.service/memory.high", "2500\n"),
            ("high.slice/memory.max", "max\n"),
            ("high.slice/memory.high", "1500\n"),
            ("memory/memory.limit_in_bytes", "1000\n"),
        ];
        for (name, text) in files {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("a directory")).expect("created");
            fs::write(path, text).expect("written");
        }
        assert_eq!(group_limit("0::/system.slice/a.service\n", &root), Some(3000));
        assert_eq!(group_limit("0::/system.slice/b.service\n", &root), Some(2000));
        assert_eq!(group_limit("0::/high.slice/c.service\n", &root), Some(1500));
        assert_eq!(group_limit("0::/user.slice\n", &root), None);
        assert_eq!(group_limit("5:cpu:/docker/1\n4:hugetlb,memory:/docker/1\n0::/\n", &root), Some(1000));
        fs::remove_dir_all(root).expect("removed");
    }
}
