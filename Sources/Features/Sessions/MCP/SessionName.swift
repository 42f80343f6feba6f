import Digests
import FleetConfiguration
import FleetHost
import FleetModel
import Foundation

/// Gives each live `gaia mcp` on a host its own name.
///
/// The fleet treats a second registration with the same name and host as a restart, so two such processes would share a task.
enum SessionName {
    /// The most sessions with a default name in one folder.
    private static let sessionsMax = 1_000

    /// Reserves a name until this process ends.
    ///
    /// - Parameter name: nil for the first free default name. A restart in the same folder gets it again.
    static func reserve(_ name: String?, host: String) throws -> String {
        if let name {
            if try lock(name) { return name }
            throw ProcessFailure(
                .refused, "another gaia mcp on this host has the name '\(name)'; choose another --name")
        }
        let path = FileManager.default.currentDirectoryPath
        let words = [host, String(path.split(separator: "/").last ?? "root")].map {
            String(String.UnicodeScalarView(PrintableText.escaped($0).unicodeScalars.prefix(30)))
        }
        // Different folders can have the same last part.
        let first = "\(words.joined(separator: "-"))-\(Digest.sha256(host + path).prefix(6))"
        for number in 1...sessionsMax {
            let name = number == 1 ? first : "\(first)-\(number)"
            if try lock(name) { return name }
        }
        throw ProcessFailure(.refused, "\(sessionsMax) sessions already run in this folder; pass --name")
    }

    /// Binds an abstract socket and leaves it open. It needs no file, and Linux frees it however the process ends.
    private static func lock(_ name: String) throws -> Bool {
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        let path = Array("\0gaia-session-\(Digest.sha256(name))".utf8)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: path) }
        let descriptor = socket(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        let code = withUnsafePointer(to: address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                descriptor >= 0 && bind(descriptor, $0, socklen_t(MemoryLayout<sockaddr_un>.size)) == 0 ? 0 : errno
            }
        }
        if code == 0 { return true }
        if descriptor >= 0 { close(descriptor) }
        if code == EADDRINUSE { return false }
        throw ProcessFailure(
            .unavailable, "cannot reserve the session's name: \(String(cString: strerror(code))); allow Unix sockets")
    }
}
