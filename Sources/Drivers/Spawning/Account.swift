import CLinux
import Glibc

/// A user that a process can run as, with its groups.
package struct Account: Sendable {
    /// Its id in digits, if the user has no name.
    package let name: String
    package let account: gaia_account

    /// Nil if there is no such user, or if its groups cannot be read.
    package init?(name: String) {
        var account = gaia_account()
        guard gaia_account_find(name, &account) == 1 else { return nil }
        (self.name, self.account) = (name, account)
    }

    /// A user without an entry in the user database.
    ///
    /// - Parameters:
    ///   - id: user id, and also the id of its primary group.
    ///   - sharedGroup: another group, which other users are in too. Files that the process creates are then writable for its
    ///     groups.
    package init(id: UInt32, sharedGroup: UInt32?) {
        var account = gaia_account()
        (account.user, account.group) = (id, id)
        if let sharedGroup {
            account.groups.0 = sharedGroup
            account.group_count = 1
            account.file_mode_mask = 0o002
        }
        (name, self.account) = ("\(id)", account)
    }

    package var userID: UInt32 { account.user }
    /// Its primary group.
    package var groupID: UInt32 { account.group }
    package var groups: [UInt32] {
        withUnsafeBytes(of: account.groups) {
            Array($0.assumingMemoryBound(to: gid_t.self).prefix(account.group_count))
        }
    }

    /// Whether this process can start programs as another user.
    package static var canChange: Bool { geteuid() == 0 }
}
