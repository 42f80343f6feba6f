import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetWeb
import HTTPTypes
import RootedFiles
import Roots
import Synchronization

/// `gaia file get|put`
struct FileCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "file", abstract: "Get and put the files that jobs use.",
        discussion: """
            With GAIA_URL and GAIA_TOKEN, the file goes through gaia web, and the token needs the grant read-file or write-file for \
            it. Otherwise the command uses the setting file.roots. A file appears only when all of it has arrived.
            """, subcommands: [Get.self, Put.self])

    struct Get: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "get", abstract: "Copy a file from a root to this machine.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The file as ROOT:PATH, such as data:reports/may.pdf.")
        var path: String
        @Argument(help: "The file or directory to write to, or - for standard output. An existing file is replaced.")
        var target = "."

        func run() async throws {
            let (path, name) = try filePath(path)
            let (loaded, progress) = (try settings.load(), TransferProgress())
            let target = try LocalTarget(target, ownName: name)
            try await loaded.transfer(in: path.root) { remote in
                try await remote.get(path, into: target, progress: progress)
            } directly: { files in
                let source = try await files.open(path)
                try await source.stream { piece in
                    try target.append(piece)
                    progress.show(target.bytes, of: source.bytes)
                }
            }
            try target.commit()
            if target.name != "-" {
                Terminal.error("saved \(path.description) as \(target.name) (\(byteCount(target.bytes)))")
            }
        }
    }

    struct Put: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "put", abstract: "Copy a file from this machine to a root.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat
        @Flag(help: "Fail if the file exists. Otherwise it is replaced.")
        var new = false
        @Argument(help: "The file to read, or - for standard input.")
        var source: String
        @Argument(help: "Where to put it, as ROOT:PATH. After a final / or :, the name of the source is added.")
        var path: String

        func run() async throws {
            let ownName = source == "-" ? "" : source.split(separator: "/").last ?? ""
            let (path, _) = try filePath(path.hasSuffix("/") || path.hasSuffix(":") ? path + ownName : path)
            let (loaded, progress) = (try settings.load(), TransferProgress())
            let source = try LocalSource(source)
            let stored = try await loaded.transfer(in: path.root) { remote in
                try await remote.put(source, at: path, isNew: new, progress: progress)
            } directly: { files in
                try await files.put(path, isNew: new) { sink in
                    try await source.read { piece in
                        try await sink.write(piece)
                        progress.show(await sink.bytes, of: source.bytes)
                    }
                }
            }
            try format.print(stored, or: "stored \(stored.path) (\(byteCount(stored.bytes)))")
        }
    }
}

private func filePath(_ text: String) throws -> (path: RootedPath, name: String) {
    let path: RootedPath
    do { path = try RootedPath(text) } catch { throw ProcessFailure(.usage, "\(error)") }
    guard let name = path.name, !text.hasSuffix("/") else {
        throw ProcessFailure(.usage, "'\(text)' is a directory; add the name of a file")
    }
    return (path, name)
}

extension FleetConfiguration {
    /// Like `perform`: over HTTP if `GAIA_URL` and `GAIA_TOKEN` are set, and otherwise in this process.
    fileprivate func transfer<Value>(
        in root: String, remotely: (RemoteFiles) async throws -> Value, directly: (JobFiles) async throws -> Value
    ) async throws -> Value {
        defer { Progress.shared.clear() }
        do {
            if let remote = RemoteFleet.ofEnvironment {
                return try await remote.use { try await remotely(RemoteFiles(web: $0)) }
            }
            let roots = try FleetFiles(self, isServer: false)
            return try await withCleanup {
                try await explainingFiles {
                    try await directly(withMigratedStore("gaia") { try await roots.files(in: root, for: nil, $0) })
                }
            } cleanup: {
                await roots.close()
            }
        } catch let problem as Problem where problem.code.hasPrefix("root_") || problem.status.code == 412 {
            throw ProcessFailure(problem.status.code == 412 ? .refused : .configuration, problem.detail)
        }
    }
}

/// Shows how far a transfer is, if standard error is a terminal.
final class TransferProgress: Sendable {
    private let began = ContinuousClock.now
    private let nextAt = Mutex(ContinuousClock.now)

    /// - Parameter total: nil if it is not known.
    func show(_ done: Int64, of total: Int64?) {
        guard Terminal.isInteractive else { return }
        let isDue = nextAt.withLock { nextAt in
            guard nextAt <= .now else { return false }
            nextAt = .now + .milliseconds(100)
            return true
        }
        guard isDue else { return }
        let rate = byteCount(Int64(Double(done) / max(0.1, (ContinuousClock.now - began) / .seconds(1))))
        let amount = total.map { "\(Progress.bar(Int(done), of: Int($0))) \(byteCount(done)) of \(byteCount($0))" }
        Progress.shared.show("\(amount ?? byteCount(done)), \(rate)/s")
    }
}
