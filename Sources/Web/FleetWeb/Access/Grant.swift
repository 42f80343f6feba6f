import FleetModel
import FleetStore

/// One right of a token, such as `view` or `enqueue:mail`.
package struct Grant: Hashable, Sendable, CustomStringConvertible {
    package let kind: String
    package let scope: String?

    /// Covers every other grant.
    package static let all = Grant("*")
    package static let view = Grant("view")
    package static let operate = Grant("operate")
    static let bytesMax = 300

    package init(_ kind: String, _ scope: String? = nil) { (self.kind, self.scope) = (kind, scope) }

    /// Checks only the form. ``GrantKinds/check(_:)`` knows the kinds.
    package init(parsing text: String) throws(InvalidGrant) {
        let parts = text.utf8.split(separator: UInt8(ascii: ":"), maxSplits: 1, omittingEmptySubsequences: false)
        // A JWT separates its grants by spaces.
        guard text.utf8.count <= Self.bytesMax, !parts.contains(where: \.isEmpty),
            text.utf8.allSatisfy({ $0 > 0x20 && $0 != 0x7F })
        else {
            throw InvalidGrant("'\(text.prefix(100))' is not a grant; write KIND or KIND:SCOPE, without spaces")
        }
        self.init(String(Substring(parts[0])), parts.count == 2 ? String(Substring(parts[1])) : nil)
    }

    package var description: String { scope.map { "\(kind):\($0)" } ?? kind }
}

package struct InvalidGrant: Error, Sendable, CustomStringConvertible {
    package let description: String
    package init(_ description: String) { self.description = description }
}

/// A named set of grants. It is expanded when a token is made.
package enum TokenRole: String, Sendable, CaseIterable {
    case viewer, `operator`, admin
}

/// What the grants with one name mean. The host has its own kinds, and features add theirs.
package struct GrantKind: Sendable {
    /// Whether such a grant holds in a user's JWT.
    enum ForUsers {
        case no, yes
        /// It can reach what belongs to others. So the JWT must name it, and `*` does not include it.
        case onlyByName
    }

    package let name: String
    /// What stands for the scope in help texts, such as `SUBSYSTEM`. Nil if this kind has no scope.
    package let scope: String?
    package let help: String
    /// The scope that covers all others.
    package let widest: String
    let roles: [TokenRole]
    var forUsers: ForUsers
    /// Another kind that a grant of this kind gives too, with the same scope.
    var includes: String?
    let covers: @Sendable (_ held: String, _ needed: String) -> Bool
    let flaw: @Sendable (String) -> String?
    let check: @Sendable (String, FleetStore) async throws -> Void

    /// - Parameters:
    ///   - roles: those that have the widest scope. An admin has everything anyway.
    ///   - isForUsers: whether it holds in a user's JWT. All that needs such a grant must then act only for that user.
    ///   - covers: whether a held scope covers a different one. It is not asked about the widest.
    ///   - flaw: why a scope is not valid; nil if it is. It is not asked about the widest.
    ///   - check: runs before a token with this scope is stored. Throw an error to tell the operator why it would not work.
    package init(
        _ name: String, scope: String? = nil, help: String, widest: String = "*", roles: [TokenRole] = [],
        isForUsers: Bool = false,
        covers: @escaping @Sendable (_ held: String, _ needed: String) -> Bool = { _, _ in false },
        flaw: @escaping @Sendable (String) -> String? = { _ in nil },
        check: @escaping @Sendable (String, FleetStore) async throws -> Void = { _, _ in }
    ) {
        (self.name, self.scope, self.help, self.widest, self.roles) = (name, scope, help, widest, roles)
        (forUsers, self.covers, self.flaw, self.check) = (isForUsers ? .yes : .no, covers, flaw, check)
    }

    /// Such as `enqueue:JOBS`.
    package var usage: String { Grant(name, scope).description }
    /// The grant that covers all of this kind.
    package var whole: Grant { Grant(name, scope.map { _ in widest }) }

    fileprivate static func jobs(_ name: String, _ help: String) -> GrantKind {
        GrantKind(
            name, scope: "JOBS", help: help, roles: [.operator], isForUsers: true,
            covers: { held, needed in JobType.isSubsystem(held) && needed.utf8.starts(with: "\(held).".utf8) },
            flaw: { scope in
                JobType.isSubsystem(scope) || (try? JobType(validating: scope)) != nil
                    ? nil : "its scope must be a subsystem, a job type or *"
            })
    }
}

/// The kinds of grants that a program knows.
package final class GrantKinds: Sendable {
    package let all: [GrantKind]

    /// - Parameter added: those of the features.
    package init(_ added: [GrantKind] = []) {
        all =
            [
                .jobs("enqueue", "Enqueue jobs of a subsystem or a type."),
                .jobs("read", "Read such jobs, with their payloads and results."),
                .jobs("cancel", "Cancel such jobs."),
                .jobs("signal", "Send signals to such jobs."),
                GrantKind(
                    "view", help: "See the state of the fleet, without private payloads.", roles: [.viewer, .operator]),
                GrantKind("operate", help: "Change the fleet: pause, retry, set limits and more.", roles: [.operator]),
            ] + GrantKind.ofNames + added
    }

    package subscript(name: String) -> GrantKind? { all.first { $0.name == name } }

    package func grants(of role: TokenRole) -> [Grant] {
        role == .admin ? [.all] : all.filter { $0.roles.contains(role) }.map(\.whole)
    }

    package func check(_ grant: Grant) throws(InvalidGrant) {
        if grant == .all { return }
        guard let kind = self[grant.kind] else {
            throw InvalidGrant("there is no grant '\(grant)'; choose from \(all.map(\.usage).joined(separator: ", "))")
        }
        guard (kind.scope == nil) == (grant.scope == nil) else {
            throw InvalidGrant("the grant '\(grant)' is not valid; write \(kind.usage)")
        }
        if let scope = grant.scope, scope != kind.widest, let flaw = kind.flaw(scope) {
            throw InvalidGrant("the grant '\(grant)' is not valid: \(flaw)")
        }
    }

    /// Also asks the ledger whether the grant would work.
    package func check(_ grant: Grant, in store: FleetStore) async throws {
        try check(grant)
        guard let kind = self[grant.kind], let scope = grant.scope, scope != kind.widest else { return }
        try await kind.check(scope, store)
    }

    /// Whether a grant has an effect in a user's JWT.
    package func isForUsers(_ grant: Grant) -> Bool { (self[grant.kind]?.forUsers ?? .no) != .no }

    /// What these grants give in a user's JWT. There, `*` stands for all grants that act only for that user.
    func ofUser(_ grants: [Grant]) -> [Grant] {
        grants.flatMap { $0 == .all ? all.filter { $0.forUsers == .yes }.map(\.whole) : [$0] }.filter(isForUsers)
    }

    func covers(_ held: Grant, _ needed: Grant) -> Bool {
        if held == .all { return true }
        guard held.kind == needed.kind || self[held.kind]?.includes == needed.kind else { return false }
        guard let scope = held.scope, let wanted = needed.scope else { return held.scope == needed.scope }
        // By bytes, as the database compares. To Swift, different spellings of a letter are equal.
        if scope.utf8.elementsEqual(wanted.utf8) { return true }
        return self[needed.kind].map { scope == $0.widest || $0.covers(scope, wanted) } ?? false
    }
}
