import CLinux
import FoundationEssentials
import Glibc
import SystemThreads

/// Identifies a process by its id, its start time and the boot id of the system. The id alone is not enough, since the system
/// reuses it.
struct ProcessIdentity: Sendable, Hashable, Codable {
    let name: String
    let processID: Int32
    /// Clock ticks since the system booted, field 22 of /proc/PID/stat.
    let startTime: UInt64
    let bootID: String

    /// The process that has this id now; nil if there is none.
    init?(name: String, processID: Int32) {
        guard let entry = ProcessEntry(processID), let boot = Self.currentBootID() else { return nil }
        self.name = name
        self.processID = processID
        startTime = entry.startTime
        bootID = boot
    }

    /// Whether this process still runs. A zombie counts as ended.
    var isAlive: Bool {
        guard let entry = ProcessEntry(processID), isThis(entry) else { return false }
        return entry.state != "Z" && entry.state != "X"
    }

    private func isThis(_ entry: ProcessEntry) -> Bool {
        entry.startTime == startTime && bootID == Self.currentBootID()
    }

    /// Sends a signal to this process. Returns false if it has ended.
    @discardableResult
    func signal(_ number: Int32) throws -> Bool {
        try withDescriptor { descriptor in
            guard let descriptor, isAlive else { return false }
            if gaia_pidfd_send_signal(descriptor, number) == 0 { return true }
            guard errno == ESRCH else {
                throw systemError("Cannot send signal \(number) to \(name) (process \(processID))")
            }
            return false
        }
    }

    /// Pauses the process (SIGSTOP). Returns true when it has stopped, or false if it has ended.
    @discardableResult
    func pause() async throws -> Bool {
        guard try signal(SIGSTOP) else { return false }
        // Threads on other cores run on for a moment.
        let isStopped = try await polling(within: .seconds(30), every: .milliseconds(1)) { () -> Bool? in
            guard isAlive else { return false }
            let states = ProcessEntry.threadStates(processID)
            return !states.isEmpty && states.allSatisfy { $0 == "T" } ? true : nil
        }
        guard let isStopped else {
            throw StackError(.deadline, "\(name) (process \(processID)) did not stop after SIGSTOP.")
        }
        return isStopped
    }

    /// Blocks until the process has ended. Returns false after the time limit.
    func awaitEnd(within limit: Duration) throws -> Bool {
        try withDescriptor { descriptor in
            guard let descriptor else { return true }
            let deadline = MonotonicInstant.now + limit
            while true {
                var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
                let count = poll(&entry, 1, deadline.millisecondsLeft)
                if count > 0 { return true }
                if count == 0 { return false }
                guard errno == EINTR else { throw systemError("Cannot wait for \(name)") }
            }
        }
    }

    /// Opens the process first and then checks that it is the right one. The descriptor stays bound to the process that had the
    /// id when it was opened, so the check cannot become wrong later.
    private func withDescriptor<Value>(_ body: (Int32?) throws -> Value) throws -> Value {
        let descriptor = gaia_pidfd_open(processID)
        guard descriptor >= 0 else {
            if errno == ESRCH { return try body(nil) }
            throw systemError("Cannot open process \(processID)")
        }
        defer { close(descriptor) }
        // If only the first thread has ended, the process looks like a zombie, but other threads can still hold its sockets. The
        // descriptor reports the end of the last thread.
        guard let entry = ProcessEntry(processID), isThis(entry) else { return try body(nil) }
        return try body(descriptor)
    }

    private static func currentBootID() -> String? {
        guard let text = try? readText("/proc/sys/kernel/random/boot_id") else { return nil }
        return text.filter { !$0.isWhitespace }
    }
}

/// A process as described in /proc.
struct ProcessEntry: Sendable {
    let processID: Int32
    let state: Character
    let parentID: Int32
    let startTime: UInt64

    init?(_ processID: Int32) {
        let fields = Self.fields("/proc/\(processID)/stat")
        guard fields.count > 19, let state = fields[0].first, let parent = Int32(fields[1]),
            let start = UInt64(fields[19])
        else { return nil }
        self.processID = processID
        self.state = state
        parentID = parent
        startTime = start
    }

    /// The program's file name; nil if the process has ended or belongs to another user.
    var program: String? { Self.link("/proc/\(processID)/exe").map { String($0.split(separator: "/").last ?? "") } }

    /// The working directory; nil in the same cases.
    var directory: String? { Self.link("/proc/\(processID)/cwd") }

    /// The state of each thread; empty if the process has ended.
    static func threadStates(_ processID: Int32) -> [Character] {
        let directory = "/proc/\(processID)/task"
        let threads = (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
        return threads.compactMap { fields("\(directory)/\($0)/stat").first?.first }
    }

    /// The fields after the name, from the third one; empty if the process has ended.
    private static func fields(_ path: String) -> [Substring] {
        // A missing file is not an error, because the process can end at any time.
        guard let text = try? readText(path) else { return [] }
        // The name can contain spaces and parentheses, so search for the last parenthesis.
        guard let end = text.lastIndex(of: ")") else { return [] }
        return text[text.index(after: end)...].split(separator: " ")
    }

    /// All processes that this one can see.
    static func all() -> [ProcessEntry] {
        guard let names = try? FileManager.default.contentsOfDirectory(atPath: "/proc") else { return [] }
        return names.compactMap { Int32($0) }.compactMap { ProcessEntry($0) }
    }

    private static func link(_ path: String) -> String? {
        try? FileManager.default.destinationOfSymbolicLink(atPath: path)
    }
}

/// The running servers of a directory, found without the records: programs of RabbitMQ, Erlang or PostgreSQL whose working
/// directory is in it. Other programs, such as a shell, are not included.
func serverProcesses(under directory: String) -> [ProcessIdentity] {
    let programs: Set<String> = ["beam.smp", "erl_child_setup", "inet_gethost", "epmd", "postgres"]
    let root = resolvedPath(directory)
    return ProcessEntry.all().compactMap { entry in
        guard entry.state != "Z", let path = entry.directory, path == root || path.hasPrefix(root + "/"),
            let program = entry.program, programs.contains(program)
        else { return nil }
        return ProcessIdentity(name: program, processID: entry.processID)
    }
}
