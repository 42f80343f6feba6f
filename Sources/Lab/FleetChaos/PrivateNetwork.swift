import FleetStack
import FoundationEssentials
import Glibc

/// A network namespace for this process and all processes that it starts. In it, the kernel can drop packets between the nodes of
/// a broker without affecting the machine's own network. It has only a loopback device.
package enum PrivateNetwork {
    /// The environment variable with the name of the namespace. It must match the actual namespace. Otherwise, if somebody set it
    /// by mistake, the machine's own packets would be dropped.
    private static let mark = "GAIA_CHAOS_NAMESPACE"

    private static var present: String {
        (try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/ns/net")) ?? ""
    }

    package static var isEntered: Bool { ProcessInfo.processInfo.environment[mark] == present }

    /// Executes the same program again in a new namespace. Does not return unless it fails.
    ///
    /// - Parameter arguments: without the program's name.
    /// - Throws: ``ChaosError`` if this is not allowed or the tools are missing.
    package static func enter(executable: String, arguments: [String]) async throws {
        let setUp = "ip link set lo up && iptables --wait --list-rules INPUT >/dev/null"
        do {
            let trial = try ChildProcess.start(
                executable: "unshare", arguments: ["--net", "sh", "-c", setUp], output: .capture)
            let status = await trial.exitStatus()
            guard status.isSuccess else {
                throw ChaosError(trial.capturedOutput.split(separator: "\n").joined(separator: "; "))
            }
        } catch {
            throw ChaosError(
                "node-partition needs its own network namespace. Run as root and install iproute2 and iptables, or skip this "
                    + "fault with --without node-partition. (\(error))")
        }
        let script = "\(setUp) && \(mark)=$(readlink /proc/self/ns/net) exec \"$0\" \"$@\""
        let words = ["unshare", "--net", "sh", "-c", script, executable] + arguments
        var pointers: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) }
        pointers.append(nil)
        execvp("unshare", pointers)
        throw ChaosError(system: "cannot execute unshare")
    }

    // MARK: Rules

    /// Blocks all packets between two nodes of one broker.
    ///
    /// - Parameter silently: whether packets are dropped, as on a broken line. Otherwise they are rejected, as by a firewall.
    static func cut(_ one: PrivateBroker, _ other: PrivateBroker, silently: Bool) async throws {
        // The reset packets of the rejection itself must pass.
        let action =
            silently
            ? ["--jump", "DROP"] : ["!", "--tcp-flags", "RST", "RST", "--jump", "REJECT", "--reject-with", "tcp-reset"]
        for (near, far) in [(one, other), (other, one)] {
            guard let source = near.distributionSource else { throw ChaosError("\(near.nodeName) is not in a cluster") }
            let port = "\(far.distributionPort)"
            for match in [
                ["--source", source, "-p", "tcp", "--dport", port],
                ["--destination", source, "-p", "tcp", "--sport", port],
            ] {
                _ = try await rule(["--append", "INPUT"] + match + action)
            }
        }
    }

    /// The number of packets blocked since the last ``restore()``.
    static func packetsBlocked() async throws -> Int {
        try await rule(["--list", "INPUT", "--verbose", "--numeric", "--exact"]).split(separator: "\n").dropFirst(2)
            .compactMap { $0.split(separator: " ").first.flatMap { Int($0) } }.reduce(0, +)
    }

    static func restore() async throws { _ = try await rule(["--flush", "INPUT"]) }

    private static func rule(_ arguments: [String]) async throws -> String {
        guard isEntered else { throw ChaosError("this process is not in its own network namespace") }
        let iptables = try ChildProcess.start(
            executable: "iptables", arguments: ["--wait"] + arguments, output: .capture)
        let status = await iptables.exitStatus()
        guard status.isSuccess else { throw ChaosError("iptables \(status): \(iptables.capturedOutput)") }
        return iptables.standardOutput
    }
}
