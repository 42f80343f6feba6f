import CLinux
import Glibc

/// How a program finds a name for a user id that the machine's user database lacks. Many programs need one, such as `git` and `ssh`.
///
/// Each run has copies of `/etc/passwd` and `/etc/group` with one more line. The machine's own files never change.
package enum UserNaming: Sendable, Hashable {
    /// The copies are mounted over the originals, for this run only. That needs CAP_SYS_ADMIN, which most containers lack.
    case mount
    /// Samba's library `nss_wrapper`, at this path, is preloaded and reads the copies. Static programs ignore it.
    case preload(String)
    case none

    package static let current: UserNaming = gaia_can_mount_users() ? .mount : preloading

    /// The best way without the right to mount.
    package static let preloading: UserNaming = {
        var found = glob_t()
        defer { globfree(&found) }
        guard glob("/usr/{lib/*,lib64,lib}/libnss_wrapper.so", GLOB_BRACE, nil, &found) == 0,
            let path = found.gl_pathv[0]
        else { return .none }
        return .preload(String(cString: path))
    }()
}

/// The user of one run, as its program sees it. Create it on a thread for files.
package struct RunUser: Sendable {
    private var environment: [String: String]
    private var mounted: String?

    private static let givenName = "gaia-run"

    /// - Parameters:
    ///   - account: nil for this process's own user.
    ///   - name: the user's name in the machine's database, if it has one.
    package init(
        _ account: Account?, name: String?, home: String, naming: UserNaming, in directory: RunDirectory,
        rules: FileRules?
    ) throws(ProcessError) {
        let shown = name ?? Self.givenName
        // Without `EMAIL`, git refuses to commit on a machine whose name has no domain.
        environment = ["HOME": home, "USER": shown, "LOGNAME": shown, "EMAIL": "\(shown)@localhost"]
        if name != nil || naming == .none { return }
        let (user, group) = (account?.userID ?? geteuid(), account?.groupID ?? getegid())
        let lines = [
            "passwd": "\(shown):x:\(user):\(group):GAIA Fleet:\(home):/bin/sh\n", "group": "\(shown):x:\(group):\n",
        ]
        for (file, line) in lines {
            try directory.add(file, content: Array(line.utf8) + Self.content(of: "/etc/\(file)"))
            try rules?.allow(path: "\(directory.path)/\(file)")
        }
        guard case .preload(let library) = naming else {
            mounted = directory.path
            return
        }
        environment["LD_PRELOAD"] = library
        environment["NSS_WRAPPER_PASSWD"] = "\(directory.path)/passwd"
        environment["NSS_WRAPPER_GROUP"] = "\(directory.path)/group"
    }

    /// Variables that the command has already stay as they are.
    package func apply(to command: inout ProcessCommand) {
        command.environment.merge(environment) { own, _ in own }
        command.mountedUsers = mounted
    }

    /// Empty if the file cannot be read. The program could not have read it either.
    private static func content(of path: String) -> [UInt8] {
        let file = Descriptor(open(path, O_RDONLY | O_CLOEXEC))
        var (bytes, piece) = ([UInt8](), [UInt8](repeating: 0, count: 16 << 10))
        while case let count = read(file.number, &piece, 16 << 10), count > 0 { bytes += piece[..<count] }
        return bytes
    }
}
