import FleetModel
import ProcessRunner

/// The settings `process.…`.
package struct ProcessSettings: SettingGroup {
    package var executables: [String] = []
    package var variables: [String] = []
    package var user = ProgramUser.separate
    /// Whether other programs that have secrets, such as browsers, run as the same user.
    package var isUserShared = false
    package var timeoutMax: Duration = .seconds(3_600)
    package var graceMax: Duration = .seconds(60)
    /// The longest grace period of a job that is cancelled. Its program must end before another worker can start the job,
    /// so use at most a tenth of the worker's lease. `gaia worker` does that.
    package var cancellationGrace: Duration = .seconds(3)
    package var outputBytesMax = 64 << 10
    package var memoryBytesMax = 1 << 30
    package var processesMax = 64
    package var cpuSecondsMax = 3_600
    package var fileBytesMax = 1 << 30
    package var openFilesMax = 256
    /// Stops a fork bomb that grows faster than the worker can detect it.
    package var userProcessesMax = 1_024
    package var niceness = 5

    package init() {}

    package static let sections = [
        "process": "Programs (docs/reference/jobs/process.md). Without executables, process jobs are not served."
    ]

    package static let settings: [Setting<ProcessSettings>] = [
        .list(
            "process.executables", \.executables, example: "[/usr/bin/sort, /usr/local/bin/render]",
            "Programs that jobs can run, as absolute paths."),
        .list("process.variables", \.variables, example: "[LC_ALL]", "Environment variables that jobs can set."),
        .value(
            "process.user", \.user, fallback: "separate",
            "The user of programs when the worker is root: 'separate' (each run has its own user id), a range of ids such as "
                + "100000-165535, or a name."
        ) { ProgramUser(setting: $0) },
        .duration("process.timeout_ms", \.timeoutMax, 1...86_400_000, "The longest time that a program can run."),
        .duration("process.grace_ms", \.graceMax, 0...600_000, "The longest time from SIGTERM to SIGKILL."),
        .number(
            "process.output_bytes", \.outputBytesMax, 0...16_777_216,
            "How many bytes of stdout, and of stderr, to keep."),
        .number(
            "process.memory_bytes", \.memoryBytesMax, 1_048_576...1_099_511_627_776,
            "Maximum memory that all processes of a job use. Addresses that are only reserved do not count."),
        .number("process.processes", \.processesMax, 1...10_000, "Maximum number of processes of a job."),
        .number("process.cpu_seconds", \.cpuSecondsMax, 1...864_000, "Maximum processor time of each process."),
        .number(
            "process.file_bytes", \.fileBytesMax, 1...1_099_511_627_776, "The largest file that a process can write."),
        .number(
            "process.open_files", \.openFilesMax, 8...65_536, "Maximum number of file descriptors of each process."),
        .number(
            "process.user_processes", \.userProcessesMax, 16...1_000_000,
            "Maximum number of processes and threads of a program's user on the whole machine."),
        .number("process.niceness", \.niceness, 0...19, "The priority of programs; 19 is the lowest."),
    ]

    /// The limits that a job requests, reduced to the worker's limits.
    func limits(_ wanted: RunParameters.Limits?) -> ProcessLimits {
        func least(_ wanted: Int?, _ most: Int) -> Int { min(wanted ?? most, most) }
        return ProcessLimits(
            cpuSeconds: least(wanted?.cpuSeconds, cpuSecondsMax),
            fileBytes: least(wanted?.fileBytes, fileBytesMax), openFiles: least(wanted?.openFiles, openFilesMax),
            userProcesses: userProcessesMax, treeMemoryBytes: least(wanted?.memoryBytes, memoryBytesMax),
            treeProcesses: least(wanted?.processes, processesMax))
    }
}
