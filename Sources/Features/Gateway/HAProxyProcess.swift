import CLinux
import FoundationEssentials
import Glibc
import NIOCore
import NIOPosix
import Spawning

/// A process of HAProxy that this controller or an earlier one has started.
package final class HAProxyProcess: Sendable {
    /// The path of the program; nil if it is not installed.
    package static let executable: String? =
        "\(ProcessInfo.processInfo.environment["PATH"] ?? ""):/usr/local/sbin:/usr/sbin".split(separator: ":")
        .map { "\($0)/haproxy" }.first { $0.hasPrefix("/") && access($0, X_OK) == 0 }

    /// The user that handles the traffic if we are root.
    static let account = Account.canChange ? Account(name: "haproxy") ?? Account(id: 65_534, sharedGroup: nil) : nil

    private let id: pid_t
    /// Unlike the id, it never refers to another process.
    private let descriptor: Int32

    init(adopting id: pid_t) throws {
        let descriptor = gaia_pidfd_open(id)
        guard descriptor >= 0 else { throw GatewayError(failed: "watch HAProxy's process \(id)") }
        (self.id, self.descriptor) = (id, descriptor)
    }

    deinit { close(descriptor) }

    static func start(
        _ arguments: [String], in directory: String, output: Int32, errors: Int32, endsWithUs: Bool
    ) throws -> HAProxyProcess {
        guard let executable else {
            throw GatewayError("HAProxy is not installed; run 'apt-get install haproxy', or set gateway.socket")
        }
        // The environment is empty: ours has passwords.
        var child = ChildDescription(
            executable: executable, arguments: arguments, environment: [:], directory: directory, ownSession: true,
            parentDeathSignal: endsWithUs ? SIGKILL : 0, account: nil)
        (child.output, child.error, child.fileModeMask) = (output, errors, 0o077)
        let id: pid_t
        do { id = try child.spawn() } catch { throw GatewayError(failed: "start \(executable)", error.code) }
        return try HAProxyProcess(adopting: id)
    }

    var hasEnded: Bool {
        var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        return poll(&entry, 1, 0) > 0
    }

    /// Does nothing if the process has ended.
    func signal(_ number: Int32) { gaia_pidfd_send_signal(descriptor, number) }

    /// Waits for its end, and kills it after the limit. Returns whether it was our child and succeeded.
    @discardableResult
    func end(within limit: Duration) async throws -> Bool {
        if try await !becomesTrue(within: limit, { hasEnded }) {
            signal(SIGKILL)
            _ = try await becomesTrue(within: limit) { hasEnded }
        }
        var status: Int32 = 0
        return waitpid(id, &status, WNOHANG) == id && status == 0
    }

    /// A free port on the loopback address. HAProxy cannot choose one itself.
    package static func freeAddress() async throws -> String {
        let channel = try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .bind(host: "127.0.0.1", port: 0).get()
        let port = channel.localAddress?.port ?? 0
        try await channel.close()
        return "127.0.0.1:\(port)"
    }
}

/// HAProxy does not announce that it has started, reloaded or drained, so we must ask.
func becomesTrue(
    within limit: Duration, isolation: isolated (any Actor)? = #isolation, _ condition: () async throws -> Bool
) async throws -> Bool {
    let deadline = ContinuousClock.now + limit
    while try await !condition() {
        guard ContinuousClock.now < deadline else { return false }
        try await Task.sleep(for: .milliseconds(25))
    }
    return true
}

extension GatewayError {
    init(failed action: String, _ code: Int32 = errno) {
        self.init("cannot \(action): \(String(cString: strerror(code)))")
    }
}
