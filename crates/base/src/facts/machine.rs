//! Interprets the files that describe the operating system, the processors and the memory.

/// The facts that do not concern the network. `None` means unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// The operating system.
    pub os: Option<OsRelease>,
    /// The architecture, as `uname -m` prints it.
    pub arch: Option<String>,
    /// The kernel's version, as `uname -r` prints it.
    pub kernel: Option<String>,
    /// See [`Limits::cpus`].
    pub cpus: Option<u64>,
    /// See [`Limits::memory_mb`].
    pub memory_mb: Option<u64>,
}

/// The parts of the file `os-release` that are facts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OsRelease {
    /// `ID`, which is `linux` by default.
    pub id: String,
    /// `VERSION_ID`. A rolling release has none.
    pub version: Option<String>,
    /// `VERSION_CODENAME`, such as `trixie`.
    pub codename: Option<String>,
    /// The words of `ID_LIKE`.
    pub like: Vec<String>,
}

impl OsRelease {
    /// Parses the file. These values cannot contain escapes, according to os-release(5).
    pub fn parse(text: &str) -> OsRelease {
        let value = |name: &str| {
            let mut lines = text.lines().rev();
            let raw = lines.find_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='))?;
            let value = match raw.chars().next()? {
                quote @ ('"' | '\'') => raw.split(quote).nth(1)?,
                _ => raw.split_whitespace().next()?,
            };
            (!value.is_empty()).then_some(value)
        };
        let like = value("ID_LIKE").unwrap_or_default().split_whitespace();
        OsRelease {
            id: value("ID").unwrap_or("linux").to_owned(),
            version: value("VERSION_ID").map(str::to_owned),
            codename: value("VERSION_CODENAME").map(str::to_owned),
            like: like.map(str::to_owned).collect(),
        }
    }
}

/// Finds the size of the machine or container. The function returns the text of a file.
///
/// Only the topmost visible cgroup counts, which in a container is that of the container. A limit
/// on the agent's own service says nothing about the host.
pub struct Limits<Read>(pub Read);

impl<Read: Fn(&str) -> Option<String>> Limits<Read> {
    /// The number of processors. A quota of 1.5 processors counts as 2.
    pub fn cpus(&self) -> Option<u64> {
        let lists = [
            "/sys/devices/system/cpu/online",
            "/sys/fs/cgroup/cpuset.cpus.effective",
            "/sys/fs/cgroup/cpuset/cpuset.effective_cpus",
        ];
        let counts = lists.into_iter().filter_map(|path| count_cpus(&self.0(path)?));
        counts.chain(self.quota()).min()
    }

    fn quota(&self) -> Option<u64> {
        let of_version_1 = || {
            let read = |name| self.0(&format!("/sys/fs/cgroup/cpu/cpu.cfs_{name}_us"));
            Some(format!("{} {}", read("quota")?, read("period")?))
        };
        let text = self.0("/sys/fs/cgroup/cpu.max").or_else(of_version_1)?;
        // Without a limit, the quota is `max` or -1.
        let mut numbers = text.split_whitespace().map(|it| it.parse().ok().filter(|n| *n > 0));
        Some(u64::div_ceil(numbers.next()??, numbers.next()??))
    }

    /// The memory in MiB, rounded down.
    pub fn memory_mb(&self) -> Option<u64> {
        let total = self.0("/proc/meminfo").and_then(|text| {
            let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        })?;
        let files = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
        let limits = files.into_iter().filter_map(|path| self.0(path)?.trim().parse::<u64>().ok());
        Some(limits.map(|bytes| bytes >> 20).fold(total >> 10, u64::min))
    }
}

/// Counts the processors in a list such as `0-3,8`.
fn count_cpus(list: &str) -> Option<u64> {
    let count = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(u64::from(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?) + 1)
    };
    list.trim().split(',').map(count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn os_release_is_read_with_any_quotes() {
        for (text, id, version, like) in [
            ("VERSION_ID=\"12\"\nID=debian\n", "debian", Some("12"), ""),
            (
                "ID='a'\r\nID_LIKE=\"rhel fedora\"\nVERSION_ID=9.10",
                "a",
                Some("9.10"),
                "rhel,fedora",
            ),
            ("ID=old\n ID=arch # new\n#ID=no\nBUILD_ID=x\nVERSION_ID=\"\"", "arch", None, ""),
            ("ID=\nnonsense", "linux", None, ""),
        ] {
            let os = OsRelease::parse(text);
            assert_eq!((&*os.id, os.version.as_deref(), &*os.like.join(",")), (id, version, like));
        }
    }

    #[test]
    fn container_limits_cpus_and_memory() {
        let (quota, period) = ("cpu/cpu.cfs_quota_us", ("cpu/cpu.cfs_period_us", "100000\n"));
        let memory = "memory/memory.limit_in_bytes";
        for (files, cpus, memory_mb) in [
            (&[][..], 8, 16000),
            (&[("cpu.max", "max 100000\n"), ("memory.max", "max\n")], 8, 16000),
            (&[("cpu.max", "150000 100000\n"), ("memory.max", "536870912\n")], 2, 512),
            (&[("cpu.max", "9900000 100000\n"), ("cpuset.cpus.effective", "0-1,5\n")], 3, 16000),
            (&[("cpu.max", "1 0\n"), ("cpuset.cpus.effective", "\n")], 8, 16000),
            (&[(quota, "-1\n"), period, (memory, "9223372036854771712\n")], 8, 16000),
            (&[(quota, "50000\n"), period, (memory, "1073741824\n")], 1, 1024),
            (&[("cpuset/cpuset.effective_cpus", "4-7\n")], 4, 16000),
        ] {
            let limits = Limits(|path: &str| match path {
                "/proc/meminfo" => Some("MemTotal:       16384000 kB\nMemFree: 1 kB\n".to_owned()),
                "/sys/devices/system/cpu/online" => Some("0-7\n".to_owned()),
                _ => {
                    let name = path.strip_prefix("/sys/fs/cgroup/")?;
                    files.iter().find(|file| file.0 == name).map(|file| file.1.to_owned())
                }
            });
            assert_eq!(limits.cpus().zip(limits.memory_mb()), Some((cpus, memory_mb)), "{files:?}");
        }
    }

    #[test]
    fn codename_is_read_unless_it_is_empty() {
        assert_eq!(OsRelease::parse("VERSION_CODENAME=trixie\n").codename.unwrap(), "trixie");
        assert_eq!(OsRelease::parse("VERSION_CODENAME=\"\"\n").codename, None);
    }
}
