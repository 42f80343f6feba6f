import FleetModel
import RootedFiles

/// What a program has left in its outputs and its working directory. All of it is found and checked before any file appears in a root.
struct LeftFiles: Sendable {
    struct Entry: Sendable {
        /// In the private directory.
        let place: RootedPath
        /// In a root.
        let target: RootedPath
        let status: FileStatus
        /// Whether it is a directory without entries. A bucket has the others as soon as it has their files.
        var isEmpty = false
    }

    /// By the names of the outputs.
    private(set) var files: [String: Entry] = [:]
    /// Each tree begins with its top.
    private(set) var directories: [String: [Entry]] = [:]
    private(set) var workingDirectory: [Entry] = []
    /// Files beside an output, which no job has asked for.
    private(set) var unsaved: [String] = []

    /// How many names of each inode were found. If a file has more, one can be anywhere, and then it is not saved.
    private var links: [UInt64: Int] = [:]

    private let local: FileRoots
    private let snapshot: Staging.Snapshot?
    private let fileBytesMax: Int?
    private var budget: StagingBudget
    /// The paths that will be written.
    private var targets: Set<RootedPath>

    /// It blocks.
    ///
    /// - Parameter snapshot: nil unless the program could change its working directory.
    init(_ run: RunFiles, _ job: RunParameters, _ snapshot: Staging.Snapshot?, _ settings: ProcessSettings) throws {
        (local, self.snapshot, fileBytesMax) = (run.local, snapshot, settings.limits(job.limits).fileBytes)
        budget = StagingBudget(settings, for: "the outputs and the changes of the directory")
        targets = Set(try [job.stdoutFile, job.stderrFile].compactMap { try $0.map(RootedPath.init(_:)) })
        for (name, copy) in run.outputFiles.sorted(by: { $0.key < $1.key }) {
            files[name] = try top(of: copy, .file)[0]
        }
        for (name, copy) in run.outputDirectories { directories[name] = try top(of: copy, .directory) }
        if let copy = run.directory, snapshot != nil { workingDirectory = try top(of: copy, .directory) }
        for entry in all where entry.status.kind == .file && snapshot?.copies[entry.target] != entry.status {
            do throws(FileError) { _ = try open(entry) } catch {
                if error.isTransient { throw error }
                throw Self.lack("the program's file for '\(entry.target)' \(error.detail)")
            }
        }
        // The path is probably mistyped. For example, `tar` would have packed nothing.
        if snapshot?.isNew == true, let top = workingDirectory.first, top.isEmpty {
            throw FileError(
                .notFound, "\(top.target)",
                "does not exist, and the program has created nothing in it; correct 'directory', or leave it out")
        }
    }

    var all: [Entry] { Array(files.values) + directories.values.joined() + workingDirectory }

    /// It blocks.
    func open(_ entry: Entry) throws(FileError) -> RegularFile {
        try local.file(entry.place, links: links[entry.status.inode] ?? 1)
    }

    private static func lack(_ message: String) -> JobFailure {
        JobFailure(.permanent, code: "process.no-output", message: message)
    }

    private mutating func top(of copy: RunFiles.Copy, _ kind: FileStatus.Kind) throws -> [Entry] {
        let holder = try local.parent(of: copy.place, for: .reading)
        let name = copy.place.name ?? ""
        var others: [String] = []
        try holder.names(reserved: true) { (other) throws(FileError) in
            if !other.utf8.elementsEqual(name.utf8) { others.append(other) }
            return others.count < 3
        }
        guard let status = try holder.status(name), status.kind == kind else {
            let hint = others.isEmpty ? "" : "; it has left \(others.sorted().joined(separator: ", ")) beside it"
            throw Self.lack(
                "the program must leave a \(kind == .file ? "regular file" : "directory") for '\(copy.member)'\(hint)"
                    + (kind == .file ? ". For several files, make the output a directory" : ""))
        }
        unsaved += others
        var found: [Entry] = []
        try add(Entry(place: copy.place, target: copy.original, status: status), depth: 0, to: &found)
        return found
    }

    private mutating func add(_ entry: Entry, depth: Int, to found: inout [Entry]) throws {
        let index = found.count
        found.append(entry)
        if entry.status.kind == .file { return try check(file: entry) }
        guard entry.status.kind == .directory else {
            throw Self.lack(
                "the program has left a link or a special file for '\(entry.target)', but a job can save only regular files "
                    + "and directories; let the program pack them into an archive, or run git with -c core.symlinks=false"
            )
        }
        guard depth < ProcessSettings.stagedDepthMax else {
            throw budget.exceeded("they are more than \(ProcessSettings.stagedDepthMax) levels deep")
        }
        if depth > 0 { try budget.take(bytes: 0) }
        // The entries are counted while they are read, because a program can create any number of them.
        var (names, trial) = ([String](), budget)
        let directory = try local.directory(entry.place)
        try directory.names(reserved: true) { (name) throws(FileError) in
            names.append(name)
            // `try?`: the same limit fails the job below.
            return (try? trial.take(bytes: 0)) != nil
        }
        found[index].isEmpty = names.isEmpty
        for name in names {
            guard let status = try directory.status(name) else { continue }
            let inner = Entry(place: entry.place.appending(name), target: entry.target.appending(name), status: status)
            try add(inner, depth: depth + 1, to: &found)
        }
    }

    private mutating func check(file entry: Entry) throws {
        links[entry.status.inode, default: 0] += 1
        guard snapshot?.copies[entry.target] != entry.status else { return try budget.take(bytes: 0) }
        try budget.take(bytes: entry.status.bytes)
        // A script can end with status 0 although one of its programs was stopped at the limit.
        if let fileBytesMax, entry.status.bytes == fileBytesMax {
            throw JobFailure(
                .permanent, code: "process.file-size",
                message: "the file for '\(entry.target)' has reached the limit of \(fileBytesMax) bytes, so it may be "
                    + "incomplete (the setting process.file_bytes, or the job's 'limits.file_bytes')")
        }
        guard targets.insert(entry.target).inserted else {
            throw Self.lack("the program has left two files for '\(entry.target)'; give its outputs different paths")
        }
    }
}
