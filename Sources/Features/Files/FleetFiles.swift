import FileSubsystem
import FleetConfiguration
import FleetHost
import FleetStore
import FleetWeb
import GAIAFleetSubsystems
import HTTPTypes
import Logging
import RootedFiles
import Roots
import SubsystemKit
import Synchronization

/// The fleet's roots, in a process that is not a worker.
///
/// Such a process can share its settings with the workers without having their directories. So it opens a root only when somebody asks
/// for it, and then checks that it is the workers' root. Otherwise it would call their files missing, and store files that no job finds.
final class FleetFiles: Sendable {
    private struct State {
        var threads: FileThreads?
        var open: [String: Roots] = [:]
    }

    let configured: [FileRoot]
    private let settings: FleetConfiguration
    /// False for a command. Its user is on this machine, so a local root is theirs, and errors can name its directories.
    private let isServer: Bool
    private let state = Mutex(State())

    init(_ settings: FleetConfiguration, isServer: Bool) throws {
        (self.settings, self.isServer) = (settings, isServer)
        configured = try settings.settings(FileSettings.self).roots
    }

    func close() async {
        let old = state.withLock { exchange(&$0, with: State()) }
        for roots in old.open.values { await roots.close() }
        await old.threads?.close()
    }

    /// The files of one root. They follow a link only if the caller has the grant for its target.
    ///
    /// - Parameter caller: nil for a command, which only the permissions of this machine limit.
    func files(in root: String, for caller: Caller?, _ store: FleetStore) async throws -> JobFiles {
        let roots = try await requireFleetRoot(root, store)
        return JobFiles(roots, writer: Writer()) { target, use in try caller?.require(target, for: use) }
    }

    private func requireFleetRoot(_ name: String, _ store: FleetStore) async throws -> Roots {
        let root = configured.first { $0.name == name }
        if let root, root.isLocal {
            if isServer { throw isLocal(name) }
            return try open(root)
        }
        let record = try await store.roots().first { $0.name == name }
        if record != nil, record?.identity == nil,
            try await store.rootWorkers().contains(where: { $0.root == name && $0.state == .local })
        {
            throw isLocal(name)
        }
        guard let root else {
            let otherwise = isServer ? "" : ", or set GAIA_URL and GAIA_TOKEN"
            throw missing("has no root '\(name)'; give it the same file.roots as the workers\(otherwise)")
        }
        let roots = try open(root)
        // Without a record, no worker has the root yet. A client can still put the files that the first jobs will need.
        guard let expected = record?.identity else { return roots }
        let found: String?
        do {
            found = try await roots.fingerprint(of: root)
            if found == expected, try await !roots.proofFiles(of: name).isCopy { return roots }
        } catch let error as FileError where error.reason != .storeUnavailable {
            throw cannotOpen(name, error)
        }
        guard found != nil else {
            throw missing(
                "finds no identity in the root '\(name)'; it needs the workers' directory, and permission to read it")
        }
        throw Problem(
            .conflict, code: "root_differs",
            "\(process) has another directory or bucket for the root '\(name)' than the workers; "
                + "set its file.roots to theirs, which this shows: gaia root list")
    }

    private func open(_ root: FileRoot) throws -> Roots {
        do {
            return try state.withLock { state in
                if let roots = state.open[root.name] { return roots }
                let threads = state.threads ?? FileThreads(named: "files", count: 4)
                state.threads = threads
                let roots = try settings.roots(only: root.name, threads: threads)
                state.open[root.name] = roots
                return roots
            }
        } catch { throw cannotOpen(root.name, error) }
    }

    // MARK: Errors

    private var process: String { isServer ? "gaia web" : "this command" }

    private func missing(_ text: String) -> Problem { Problem(.conflict, code: "root_missing", "\(process) \(text)") }

    private func cannotOpen(_ name: String, _ error: any Error) -> Problem {
        guard isServer else { return missing("cannot open the root '\(name)': \(error)") }
        if Self.failureLines.allows() { settings.logger.warning("cannot open the root '\(name)': \(error)") }
        return missing("cannot open the root '\(name)'; its log says why. It needs the same storage as the workers")
    }

    private static let failureLines = OncePerSecond()

    private func isLocal(_ name: String) -> Problem {
        Problem(
            .conflict, code: "root_local",
            "the root '\(name)' is local, so each worker has other files in it; let a job copy the file to a shared root"
        )
    }
}

extension Caller {
    func require(_ path: RootedPath, for use: FileRoots.Use) throws(Problem) {
        try require(name: Grant(use.grantKind, "\(path)"))
    }
}

extension Problem {
    init(_ error: FileError) {
        switch error.reason {
        case .notFound: self.init(.notFound, "\(error)")
        case .invalidPath: self.init(.badRequest, "\(error)")
        case .exists: self.init(.preconditionFailed, "\(error)")
        case .tooLarge: self = .tooLarge("\(error)")
        case .busy, .storeUnavailable, .system: self = .unavailable("\(error)")
        default: self.init(.conflict, code: "file_refused", "\(error)")
        }
    }
}

/// Turns each ``FileError`` into a ``Problem``.
func explainingFiles<Value>(_ body: () async throws -> Value) async throws -> Value {
    do { return try await body() } catch let error as FileError { throw Problem(error) }
}

extension JobFiles {
    /// Stores what `fill` writes. If that throws, the path stays as it was.
    func put(
        _ path: RootedPath, isNew: Bool, _ fill: (FileSink) async throws -> Void
    ) async throws -> FileReference {
        let sink = try await create(path, WriteOptions(placement: isNew ? .absent : .any))
        do {
            try await fill(sink)
            return try await sink.finish()
        } catch {
            await sink.abandon()
            throw error
        }
    }
}
