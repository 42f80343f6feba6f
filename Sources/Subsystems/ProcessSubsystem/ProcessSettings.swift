import FleetModel
import ProcessRunner
import Roots

/// The settings `process.…`.
package struct ProcessSettings: SettingGroup {
    package var commands: [CommandDefinition] = []
    package var temporaryDirectory = "/tmp"
    package var requiresLandlock = true
    package var isolation = ProcessIsolation.current
    package var userNaming: UserNaming {
        get { chosenNaming ?? .current }
        set { chosenNaming = newValue }
    }
    /// Every command of `gaia` creates these settings, but only a worker must find out what its machine can do.
    private var chosenNaming: UserNaming?
    package var user = ProgramUser.separate
    /// Whether other programs that have secrets, such as browsers, run as the same user.
    package var isUserShared = false
    package var timeoutMax: Duration = .seconds(3_600)
    /// The longest time from SIGTERM to SIGKILL.
    package let graceMax: Duration = .seconds(60)
    /// The longest grace period of a job that is cancelled. Its program must end before another worker can start the job,
    /// so use at most a tenth of the worker's lease. `gaia worker` does that.
    package var cancellationGrace: Duration = .seconds(3)
    /// How many bytes of stdout, and of stderr, a result can have.
    package let outputBytesMax = 64 << 10
    package var memoryBytesMax = 1 << 30
    package var processesMax = 64
    package var cpuSecondsMax = 3_600
    package var fileBytesMax = 1 << 30
    /// How much is copied for a run, and how much is copied back.
    package var stagedBytesMax = 8 << 30
    package var stagedEntriesMax = 100_000
    static let stagedDepthMax = 64
    var stagedBounds: TreeBounds { TreeBounds(entriesMax: stagedEntriesMax, depthMax: Self.stagedDepthMax) }
    /// The time that a job has for these copies, in addition to that of its program.
    static let stagingTime = Duration.seconds(1_800)
    /// The most file descriptors of each process.
    package let openFilesMax = 256
    /// The most processes and threads of a program's user on the whole machine.
    /// It stops a fork bomb that grows faster than the worker can detect it.
    package let userProcessesMax = 1_024
    package let niceness = 5

    package init() {}

    package static let sections = [
        "process": "Programs (docs/reference/jobs/process.md). Without commands, process jobs are not served."
    ]

    package static let settings: [Setting<ProcessSettings>] = [
        .entries(
            "process.commands", \.commands,
            example: #"{sort: {run: [/usr/bin/sort, "--key={column}"], values: {column: integer}}}"#,
            "The commands that jobs can run. Each has a program, a template of its arguments, and the roots that it can use "
                + "(docs/reference/jobs/process.md)."
        ) { try CommandDefinition($0) },
        .value(
            "process.temporary_directory", \.temporaryDirectory, fallback: "/tmp",
            "Where each run gets a private directory, for its temporary files and the copies of its inputs and outputs."
        ) { text in
            guard text.hasPrefix("/") else { throw InvalidSetting("it must be an absolute path") }
            return text
        },
        .flag(
            "process.require_landlock", \.requiresLandlock,
            "If false, programs also run on a kernel without Landlock. There they can use all files that their user can."
        ),
        .value(
            "process.user", \.user, fallback: "separate",
            "The user of programs when the worker is root: 'separate' (each run has its own user id), a range of ids such as "
                + "100000-165535, or a name."
        ) { ProgramUser(setting: $0) },
        .duration("process.timeout_ms", \.timeoutMax, 1...86_400_000, "The longest time that a program can run."),
        .number(
            "process.memory_bytes", \.memoryBytesMax, 1_048_576...1_099_511_627_776,
            "Maximum memory that all processes of a job use. Addresses that are only reserved do not count."),
        .number("process.processes", \.processesMax, 1...10_000, "Maximum number of processes of a job."),
        .number("process.cpu_seconds", \.cpuSecondsMax, 1...864_000, "Maximum processor time of each process."),
        .number(
            "process.file_bytes", \.fileBytesMax, 1...1_099_511_627_776, "The largest file that a process can write."),
        .number(
            "process.staged_bytes", \.stagedBytesMax, 1...1_099_511_627_776,
            "Maximum size of all files that are copied for one run, and of all that are copied back."),
        .number(
            "process.staged_entries", \.stagedEntriesMax, 1...1_000_000,
            "Maximum number of files and directories that are copied for one run, and that are copied back."),
    ]

    /// The limits that a job requests, reduced to the worker's limits.
    func limits(_ wanted: RunParameters.Limits?) -> ProcessLimits {
        func least(_ wanted: Int?, _ most: Int) -> Int { min(wanted ?? most, most) }
        var limits = ProcessLimits()
        limits.cpuSeconds = least(wanted?.cpuSeconds, cpuSecondsMax)
        limits.fileBytes = least(wanted?.fileBytes, fileBytesMax)
        limits.openFiles = least(wanted?.openFiles, openFilesMax)
        limits.userProcesses = userProcessesMax
        limits.treeMemoryBytes = least(wanted?.memoryBytes, memoryBytesMax)
        limits.treeProcesses = least(wanted?.processes, processesMax)
        return limits
    }
}
