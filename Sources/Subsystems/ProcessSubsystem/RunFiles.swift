import FleetModel
import ProcessRunner
import RootedFiles

/// The files of one run, and the rules that confine its program to them. Its methods block, so call them on a thread for files.
///
/// Landlock cannot allow the creation of a single name in a directory. So a program writes each output into a private directory,
/// and the worker copies it to its root when the program has succeeded.
struct RunFiles: Sendable {
    /// Nil if the kernel has no Landlock.
    let rules: FileRules?
    /// The program's home and temporary directory.
    let home: String
    let workingDirectory: OpenPath
    /// The absolute path of each input and output.
    let paths: [String: String]
    private let directory: RunDirectory

    /// - Throws: `process.not-allowed` if the job names a file in a root that its command does not list.
    static func checkRoots(of job: RunParameters, _ command: CommandDefinition) throws {
        let read = Array((job.inputs ?? [:]).values) + [job.directory].compactMap(\.self)
        for (paths, member, roots) in [
            (read, "read", command.readRoots + command.writeRoots), (job.writtenFiles, "write", command.writeRoots),
        ] {
            for root in try paths.map({ try RootedPath($0).root }) where !roots.contains(root) {
                throw JobFailure(
                    .permanent, code: "process.not-allowed",
                    message:
                        "the command '\(command.name)' cannot \(member) the root '\(root)'; to allow it, add that to its '\(member)'"
                )
            }
        }
    }

    /// - Parameter account: the program's user; nil for the worker's.
    init(
        _ job: RunParameters, _ command: OpenCommand, account: Account?, roots: FileRoots, settings: ProcessSettings
    ) throws {
        let rules = settings.isolation == .none ? nil : try Confinement.rules(for: command)
        var paths: [String: String] = [:]
        for (name, text) in job.inputs ?? [:] {
            let path = try RootedPath(text)
            let isDirectory = try roots.status(path)?.kind == .directory
            let file = OpenPath(
                adopting: isDirectory ? try roots.directory(path).duplicate() : try roots.file(path).duplicate())
            try rules?.allow(file)
            // The root exists, because its file is open.
            let root = roots.roots.first { $0.name == path.root }?.directory ?? ""
            paths[name] = ([Confinement.realPath(root) ?? root] + path.components).joined(separator: "/")
        }
        let chosen = try job.directory.map { text in
            let path = try RootedPath(text)
            let opened = OpenPath(adopting: try roots.directory(path).duplicate())
            try rules?.allow(opened, writing: command.definition.writeRoots.contains(path.root))
            return opened
        }
        let directory = try RunDirectory(in: settings.temporaryDirectory)
        do {
            let home = try directory.add("home", for: account)
            try rules?.allow(home, writing: true)
            for (name, text) in job.outputs ?? [:] {
                let place = try directory.add("output-\(name)", for: account)
                try rules?.allow(place, writing: true)
                paths[name] = "\(directory.path)/\(try Self.place(ofOutput: name, at: RootedPath(text)))"
            }
            workingDirectory = chosen ?? home
        } catch {
            _ = directory.remove()
            throw error
        }
        (self.rules, self.paths, self.directory, home) = (rules, paths, directory, "\(directory.path)/home")
    }

    /// An output keeps the name of its target, because many programs choose a format by the name's ending.
    private static func place(ofOutput name: String, at target: RootedPath) -> String {
        "output-\(name)/\(target.name ?? name)"
    }

    /// Opens what the program has left for an output. A link is refused, because the worker could read more than the program.
    func output(_ name: String, at target: RootedPath) throws(FileError) -> RegularFile {
        let roots = try FileRoots([try FileRoot(name: "run", directory: directory.path)])
        do { return try roots.file(try RootedPath("run:\(Self.place(ofOutput: name, at: target))")) } catch {
            throw FileError(error.reason, "outputs.\(name)", error.detail)
        }
    }

    /// - Returns: false if some of the temporary files stay.
    func remove() -> Bool { directory.remove() }
}
