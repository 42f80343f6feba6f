import FleetModel
import ProcessRunner
import RootedFiles
import Roots

/// The private directory of one run, and the rules that confine its program to it. Its methods block, so call them on a thread for
/// files.
///
/// ```
///  gaia-run-XXXXXX/
///      home/, tmp/
///      input-NAME/FILE     a copy of an input, which the program can only read
///      output-NAME/FILE    where it writes an output
///      directory/FILE      a copy of the job's working directory
///      passwd, group       give its user a name
/// ```
///
/// A program never uses a root itself. So it needs no permission there, and the root can be a bucket.
struct RunFiles: Sendable {
    /// A path of the job, and where the program has it.
    struct Copy: Sendable {
        /// The member of the job, such as `inputs.source`.
        let member: String
        let original: RootedPath
        /// Under ``RunFiles/local``.
        let place: RootedPath
    }

    /// Nil if the kernel has no Landlock.
    let rules: FileRules?
    /// The program's user; nil for the worker's.
    let account: Account?
    let user: RunUser
    let temporary: String
    let workingDirectory: OpenPath
    /// By the names of their placeholders.
    let inputs, outputFiles, outputDirectories: [String: Copy]
    let directory: Copy?
    /// The private directory as a root. So no link that the program leaves is ever followed.
    let local: FileRoots
    private let top: RunDirectory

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

    /// Creates the directories in `top`. They are empty until ``Staging`` fills them.
    init(
        in top: RunDirectory, _ job: RunParameters, _ command: OpenCommand, _ accounts: ProgramAccounts,
        _ settings: ProcessSettings
    ) throws {
        let rules = settings.isolation == .none ? nil : try Confinement.rules(for: command)
        let account = try accounts.next(sharesFiles: true)
        @discardableResult
        func add(_ name: String, writing: Bool) throws -> OpenPath {
            let opened = try top.add(name, for: account)
            try rules?.allow(opened, writing: writing)
            return opened
        }
        var workingDirectory = try add("home", writing: true)
        try add("tmp", writing: true)
        var (inputs, files, directories) = ([String: Copy](), [String: Copy](), [String: Copy]())
        for (name, path) in job.inputs ?? [:] {
            try add("input-\(name)", writing: false)
            inputs[name] = try Copy("inputs.\(name)", path, in: "input-\(name)")
        }
        for (name, path) in job.outputs ?? [:] {
            try add("output-\(name)", writing: true)
            let copy = try Copy("outputs.\(name)", path, in: "output-\(name)")
            if command.definition.isDirectory(output: name, at: path) {
                try add(copy.relativePath, writing: true)
                directories[name] = copy
            } else {
                _ = try RootedPath(file: path)
                files[name] = copy
            }
        }
        let directory = try job.directory.map { try Copy("directory", $0, in: "directory") }
        if let directory {
            _ = try top.add("directory", for: account)
            workingDirectory = try add(directory.relativePath, writing: command.definition.canWrite(directory.original))
        }
        user = try RunUser(
            account, name: accounts.name, home: "\(top.path)/home", naming: settings.userNaming, in: top, rules: rules)
        local = try FileRoots([try FileRoot(name: Copy.rootName, directory: top.path)])
        (self.rules, self.account, self.top, self.workingDirectory) = (rules, account, top, workingDirectory)
        (self.inputs, outputFiles, outputDirectories, self.directory) = (inputs, files, directories, directory)
        temporary = "\(top.path)/tmp"
    }

    /// The absolute path of each input and output.
    var paths: [String: String] {
        inputs.merging(outputFiles) { $1 }.merging(outputDirectories) { $1 }.mapValues {
            "\(top.path)/\($0.relativePath)"
        }
    }
}

extension RunFiles.Copy {
    fileprivate static let rootName = "run"

    /// A copy keeps the name of its original, because many programs choose a format by the name's ending.
    fileprivate init(_ member: String, _ path: String, in holder: String) throws(FileError) {
        let original = try RootedPath(path)
        // These characters stand for bytes that are not UTF-8, which we cannot pass in an argument.
        let scalars = (original.name ?? original.root).unicodeScalars.map {
            (0xEF80...0xEFFF).contains($0.value) ? "_" : $0
        }
        let place = try RootedPath("\(Self.rootName):\(holder)").appending(String(String.UnicodeScalarView(scalars)))
        self.init(member: member, original: original, place: place)
    }

    fileprivate var relativePath: String { place.components.joined(separator: "/") }
}
