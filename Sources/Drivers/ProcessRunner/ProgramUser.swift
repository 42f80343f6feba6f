import CLinux
import Glibc
@_exported import Spawning
import Synchronization

/// The user that programs run as.
///
/// Processes of one user can read each other's files and kill each other. Without Landlock they can also read each other's memory
/// and environment. So each run gets its own user id if this process is root.
package enum ProgramUser: Sendable, Hashable {
    /// A different user id for each run, from this range.
    case ids(ClosedRange<UInt32>)
    case named(String)
    /// This process's own user.
    case own

    /// Ids that no distribution, directory service or container manager assigns. The range is so large that no id is used twice.
    /// If the container's user namespace does not have these ids, the last 20,000 ids below 60,000 are used.
    package static var separate: ProgramUser { .ids(IDMap.current.contains(unusedIDs) ? unusedIDs : fewIDs) }
    private static let unusedIDs: ClosedRange<UInt32> = 2_000_300_000...2_147_299_999
    private static let fewIDs: ClosedRange<UInt32> = 40_000...59_999

    /// Parses the setting: `separate`, a range of user ids such as `100000-165535`, or a user's name. Empty or `root` means this
    /// process's own user.
    package init(setting: String) {
        let ends = setting.split(separator: "-", omittingEmptySubsequences: false).map { UInt32($0) }
        if setting == "separate" {
            self = .separate
        } else if setting.isEmpty || setting == "root" {
            self = .own
        } else if ends.count == 2, let first = ends[0], let last = ends[1], first > 0, first <= last, last < .max {
            self = .ids(first...last)
        } else {
            self = .named(setting)
        }
    }
}

/// Picks the account for each run.
package struct ProgramAccounts: Sendable {
    private enum Source: Sendable {
        case ids(ClosedRange<UInt32>)
        case one(Account)
        /// This process's own user.
        case none
    }
    private let source: Source

    /// Unless this process is root, programs run as its own user, whatever the setting says.
    package init(_ user: ProgramUser) throws(ProgramUserError) {
        guard Account.canChange else {
            source = .none
            return
        }
        switch user {
        case .own: source = .none
        case .named(let name):
            guard let account = Account(name: name) else {
                throw ProgramUserError("the user '\(name)' does not exist")
            }
            source = .one(account)
        case .ids(let ids):
            guard IDMap.current.contains(ids) else {
                throw ProgramUserError(
                    "this container has no user ids \(ids.lowerBound) to \(ids.upperBound) to run programs as; use a range "
                        + "that /proc/self/uid_map contains")
            }
            source = .ids(ids)
        }
    }

    /// Whether programs run as this process's own user.
    package var areOwn: Bool { if case .none = source { true } else { false } }

    /// The name of the programs' user in the machine's user database; nil if it has none.
    package var name: String? {
        switch source {
        case .ids: nil
        case .one(let account): account.name
        case .none: Self.ownName
        }
    }

    /// A container can run with any user id.
    private static let ownName: String? = {
        var (entry, found) = (passwd(), UnsafeMutablePointer<passwd>?.none)
        return withUnsafeTemporaryAllocation(of: CChar.self, capacity: 16 << 10) { buffer in
            guard let start = buffer.baseAddress, getpwuid_r(geteuid(), &entry, start, buffer.count, &found) == 0,
                found != nil
            else { return nil }
            return String(cString: entry.pw_name)
        }
    }()

    /// The account for the next run; nil for this process's own user.
    ///
    /// - Parameter sharesFiles: whether a program with its own user id is also in the group `nogroup`. A directory can be opened
    ///   to all programs by giving it this group.
    /// - Throws: ``ProcessError`` if all ids are in use.
    package func next(sharesFiles: Bool = false) throws(ProcessError) -> Account? {
        switch source {
        case .none: return nil
        case .one(let account): return account
        case .ids(let ids):
            for _ in 0..<Self.triesMax {
                let id = Self.freshID(of: ids)
                if !gaia_user_has_processes(id) {
                    return Account(id: id, sharedGroup: sharesFiles ? Self.nogroup : nil)
                }
            }
            throw ProcessError(.exhausted, "no user id of \(ids.lowerBound) to \(ids.upperBound) is free")
        }
    }

    /// How many ids are tried before a run fails.
    private static let triesMax = 1_000
    /// The group id that means "nobody" on all Linux systems.
    private static let nogroup: UInt32 = 65_534

    /// Ids are used in order, so that two runs that start at the same time get different ones. The first is random, so that other
    /// workers on this machine start elsewhere.
    private static func freshID(of ids: ClosedRange<UInt32>) -> UInt32 {
        let number = position.add(1, ordering: .relaxed).newValue
        return ids.lowerBound + UInt32(number % UInt64(ids.count))
    }
    private static let position = Atomic<UInt64>(UInt64(UInt32.random(in: 0 ... .max)))
}

/// Programs cannot run as the configured user.
package struct ProgramUserError: Error, Sendable, Equatable, CustomStringConvertible {
    package let description: String
    init(_ description: String) { self.description = description }
}

/// The user ids that exist in this process's user namespace.
struct IDMap {
    let ranges: [Range<UInt64>]

    static let current = IDMap(text: readText("/proc/self/uid_map"))

    /// - Parameter text: lines with the first id, the same id outside of the namespace, and the number of ids.
    init(text: String) {
        ranges = text.split(separator: "\n").compactMap { line in
            let numbers = line.split(separator: " ").compactMap { UInt64($0) }
            return numbers.count == 3 ? numbers[0]..<numbers[0] + numbers[2] : nil
        }
    }

    /// Whether all these ids exist, in one range.
    func contains(_ ids: ClosedRange<UInt32>) -> Bool {
        ranges.contains { $0.contains(UInt64(ids.lowerBound)) && $0.contains(UInt64(ids.upperBound)) }
    }

    /// Reads a small file in /proc. If it cannot be read, the text is empty, and only our own id counts as existing.
    private static func readText(_ path: String) -> String {
        guard let file = fopen(path, "re") else { return "" }
        defer { fclose(file) }
        var bytes = [UInt8](repeating: 0, count: 4_096)
        let count = fread(&bytes, 1, bytes.count, file)
        return String(decoding: bytes.prefix(count), as: UTF8.self)
    }
}

/// What Landlock protects from programs, in addition to user ids. Each run that is not root's gets its own Landlock domain.
package enum ProcessIsolation: Sendable, Comparable {
    /// Nothing: Linux is older than 5.19, or has no Landlock.
    case none
    /// The memory and environment of other processes, even of the same user.
    case memory
    /// The same, and sending them signals; from Linux 6.12 on.
    case signals

    package static let current: ProcessIsolation =
        switch gaia_domain_strength() {
        case GAIA_DOMAIN_SIGNALS: .signals
        case GAIA_DOMAIN_MEMORY: .memory
        default: .none
        }
}
