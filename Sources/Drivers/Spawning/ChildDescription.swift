import CLinux
import Dispatch
import Glibc
import Synchronization
import SystemThreads

/// How to start a child process. The fields are those of `gaia_spawn_request`, which explains them.
///
/// All our Swift code starts processes with this. The programs of jobs need a supervisor and limits, so
/// `ProcessRunner` sends them to its fork server, which calls the same C function.
package struct ChildDescription: Sendable {
    package var executable: String
    package var arguments: [String]
    package var environment: [String: String]
    package var directory: String?
    /// Descriptors of this process, or -1 for /dev/null.
    package var output: Int32 = -1
    package var error: Int32 = -1
    package var ownSession: Bool
    /// 0 if the child can outlive this process.
    package var parentDeathSignal: Int32
    package var account: Account?
    /// 0 for the mask of this process.
    package var fileModeMask: UInt32 = 0

    package init(
        executable: String, arguments: [String], environment: [String: String], directory: String?, ownSession: Bool,
        parentDeathSignal: Int32, account: Account?
    ) {
        (self.executable, self.arguments, self.environment) = (executable, arguments, environment)
        (self.directory, self.ownSession, self.parentDeathSignal) = (directory, ownSession, parentDeathSignal)
        self.account = account
    }

    /// Why a child could not be started.
    package struct Failure: Error {
        /// An errno.
        package let code: Int32
        /// What failed, such as "entering /tmp".
        package let action: String
    }

    /// Starts the child and returns its process id. Blocks during fork and exec, for about a millisecond.
    package func spawn() throws(Failure) -> Int32 {
        let answer = Mutex<Result<Int32, Failure>?>(nil)
        do {
            try Spawner.shared.run {
                let result = spawnHere()
                answer.withLock { $0 = result }
            }
        } catch {
            throw Failure(code: error.code, action: "starting a thread")
        }
        guard let result = answer.withLock({ $0 }) else { preconditionFailure("the thread ran without an answer") }
        return try result.get()
    }

    private func spawnHere() -> Result<Int32, Failure> {
        let words = ([executable] + arguments).map { strdup($0) } + [nil]
        let texts =
            words + environment.map { strdup("\($0.key)=\($0.value)") } + [nil, directory.flatMap { strdup($0) }]
        defer { for text in texts { free(text) } }
        var failure = gaia_spawn_failure()
        let process = texts.withUnsafeBufferPointer { texts in
            withUnsafePointer(to: account?.account ?? gaia_account()) { user in
                guard let first = texts.baseAddress, let path = texts[0] else { preconditionFailure("out of memory") }
                var request = gaia_spawn_request(
                    executable: path, executable_descriptor: -1, is_script: false, arguments: first,
                    environment: first + words.count, directory: texts[texts.count - 1], directory_descriptor: -1,
                    standard_input: -1, standard_output: output, standard_error: error, own_session: ownSession,
                    parent_death_signal: parentDeathSignal, account: account == nil ? nil : user, limits: nil,
                    no_new_privileges: false, own_domain: false, file_rules: nil, file_mode_mask: fileModeMask,
                    niceness: 0, oom_score_adjustment: 0)
                return gaia_spawn(&request, &failure)
            }
        }
        return process > 0 ? .success(process) : .failure(Failure(code: failure.error, action: action(failure.step)))
    }

    private func action(_ step: Int32) -> String {
        switch gaia_spawn_step(rawValue: UInt32(step)) {
        case GAIA_SPAWN_STEP_PREPARE: "creating a pipe"
        case GAIA_SPAWN_STEP_FORK: "forking"
        case GAIA_SPAWN_STEP_SESSION: "creating its session"
        case GAIA_SPAWN_STEP_DESCRIPTORS: "setting up its descriptors"
        case GAIA_SPAWN_STEP_USER: "changing to the user \(account?.name ?? "")"
        case GAIA_SPAWN_STEP_PARENT_DEATH: "setting its parent-death signal"
        case GAIA_SPAWN_STEP_DIRECTORY: "entering \(directory ?? "")"
        default: "executing it"
        }
    }
}

/// The thread that starts all children.
///
/// Linux sends the parent-death signal when the *thread* that forked ends, not the process. A child started from a thread of
/// Dispatch or of Swift's pool would die when that pool shrinks. This thread runs as long as the process does.
private final class Spawner: Sendable {
    static let shared = Spawner()

    private let state = Mutex<(isRunning: Bool, work: [@Sendable () -> Void])>((false, []))
    private let requested = DispatchSemaphore(value: 0)

    /// Runs `body` on the thread, and waits for it.
    func run(_ body: @escaping @Sendable () -> Void) throws(SystemThread.Refusal) {
        let done = DispatchSemaphore(value: 0)
        try state.withLock { state throws(SystemThread.Refusal) in
            if !state.isRunning { try SystemThread.start("spawner") { self.serve() } }
            state.isRunning = true
            state.work.append {
                body()
                done.signal()
            }
        }
        requested.signal()
        done.wait()
    }

    private func serve() {
        while true {
            requested.wait()
            let body = state.withLock { $0.work.removeFirst() }
            body()
        }
    }
}
