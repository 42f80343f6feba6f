import Digests
import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes

// Which names a caller's job can have. docs/security.md has the rules as a table.
//
// A caller's own names begin with a type or a subsystem that it can enqueue, and a slash: `shop.mail.v1/…` or `shop/…`. They follow
// from its grants, so it does not matter who uses a name first. A name that could be somebody else's needs a grant.
//
// Keys, groups and runs that the fleet derives begin with a reserved prefix, which no grant allows:
//
//   u-HASH-   the names of one principal, such as a user
//   cron/     the jobs and runs of schedules: see schedules.functions.sql
//   call/     the children of calls that give no key: see gaia.start_child
//
// The other keys that the fleet makes are random. Give a new kind of derived name a prefix here.

extension Caller {
    /// The key with a prefix that only this principal has, so that it cannot take or probe the keys of others. A key that has the
    /// prefix stays as it is.
    package func ownKey(_ key: String) -> String {
        let prefix = "u-\(Digest.sha256(principal).prefix(32))-"
        return key.utf8.starts(with: prefix.utf8) ? key : prefix + key
    }

    /// Refuses a job whose key, group or run can be somebody else's, unless the caller has a grant for it.
    ///
    /// - Parameters:
    ///   - parent: the running job that enqueues or calls this one.
    ///   - known: the fleet's subsystems and types.
    func requireNames(of document: JobDocument, parent: Job?, _ known: KnownTypes) throws {
        let job = document.job
        for name in job.reservedNames where ownKey(name) != name && parent?.canGive(reserved: name) != true {
            throw Problem(
                .forbidden, code: "reserved_key",
                "the name '\(name)' is reserved, because it begins with u-HASH-, cron/ or call/; choose another")
        }
        // The key of a schedule is only its name.
        if document.cron == nil, !isFree(keyOf: job, parent: parent, known) {
            try require("key", job.key, of: job.type, parent: parent)
        }
        if let group = job.group { try require(group: group.name, of: job.type, parent: parent) }
        if let run = job.run, ExactText(run) != parent?.run.map({ ExactText($0) }) {
            try require("run", run, of: job.type, parent: parent)
        }
    }

    /// Whether a key needs no grant, although it is none of the caller's own names.
    private func isFree(keyOf job: Job, parent: Job?, _ known: KnownTypes) -> Bool {
        var stem = job.key
        if job.key.firstPart != nil {
            guard let parent, parent.canGiveKey(to: job, known.subsystems) else { return false }
            if parent.key.firstPart != nil { return true }
            stem = parent.key
        }
        // The types of a subsystem share the keys without a slash, and those that continue them. So such a key could block a job that
        // the caller cannot send.
        let subsystem = job.type.subsystem
        return stem.isRandom || parent?.type.subsystem == subsystem || has(Grant("enqueue", subsystem))
            || known.types.allSatisfy { !$0.hasPrefix("\(subsystem).") || has(Grant("enqueue", $0)) }
    }

    /// A group belongs to one subsystem. So a caller that can send all types of that subsystem shares it with no other type.
    func require(group name: String, of type: JobType, parent: Job? = nil) throws {
        if has(Grant("enqueue", type.subsystem)) || parent?.type.subsystem == type.subsystem { return }
        try require("group", name, of: type, parent: parent)
    }

    private func require(_ kind: String, _ name: String, of type: JobType, parent: Job?) throws {
        // A reserved name has passed its own check.
        if name.isReserved { return }
        let wholeSubsystem = has(Grant("enqueue", type.subsystem)) ? type.subsystem : nil
        let usual = [parent?.type.subsystem, wholeSubsystem, type.name].compactMap(\.self)
        if let owner = name.firstPart, owner != "*", (usual + scopes(of: "enqueue")).contains(owner) { return }
        try require(name: Grant(kind, name), otherwise: "use the \(kind) '\(usual[0])/\(name)', which needs no grant")
    }

    /// The producer of a job. For a user, it has the grants with which the job is checked again before its handler runs.
    func producer(for document: JobDocument) throws -> String {
        if document.cron != nil, user == nil { return Self.producer(ofToken: principal) }
        let text = producer(of: document.job.type) { () -> [Grant] in
            let names = PayloadMarks.ofAllStrings?.names(in: RawJSON(unchecked: document.payload)) ?? []
            return names.map { name -> Grant in
                let (kind, value) = name.grant
                if name.mark != .readPath, name.mark != .writePath { return Grant(kind, value) }
                return Grant(kind, path: value) ?? Grant(kind, "*")
            }
        }
        if let text { return text }
        throw Problem(
            .forbidden, code: "not_for_users",
            "this job uses too many of the JWT's grants for files, credentials and commands; they can have 238 bytes together, "
                + "so use one pattern for many names, such as read-file:data:users/ada/*")
    }

    /// Requires a grant for each path, credential and command in a payload.
    func requireNames(in document: JobDocument, _ marks: PayloadMarks?) throws {
        for name in marks?.names(in: RawJSON(unchecked: document.payload)) ?? [] {
            let (kind, text) = name.grant
            if name.mark != .readPath, name.mark != .writePath {
                try require(name: Grant(kind, text))
            } else if let grant = Grant(kind, path: text) {
                try require(name: grant)
            } else if !has(Grant(kind, "*")) {
                // We cannot tell where it leads, so no narrower grant covers it.
                let flaw =
                    "the payload is not valid for \(document.job.type): '\(name.place.prefix(200))' is not a valid path; "
                    + "write ROOT:PATH, such as data:reports/may.csv, without '..'"
                throw EnqueueResult(document.job, .invalid, flaw).problem
            }
        }
    }
}

extension PayloadMarks {
    /// Gives each string every mark, because a later release of the job's type can mark any of them.
    fileprivate static let ofAllStrings: PayloadMarks? = {
        let formats = JSONSchema.Mark.allCases.map { #"{"format": "\#($0.rawValue)"}"# }.joined(separator: ",")
        let parts = ["items", "additionalProperties", "propertyNames"].map { ##""\##($0)": {"$ref": "#"}"## }
        // `try?`: the schema is valid JSON.
        return try? PayloadMarks(schemas: [#"{"anyOf": [\#(formats)], \#(parts.joined(separator: ","))}"#])
    }()
}

extension String {
    /// What comes before the first slash. Nil if it has none.
    fileprivate var firstPart: String? {
        utf8.firstIndex(of: UInt8(ascii: "/")).map { String(decoding: utf8[..<$0], as: UTF8.self) }
    }

    /// Whether it looks like a key that our clients make for a job without one.
    fileprivate var isRandom: Bool { utf8.count == 32 && utf8.allSatisfy { "0123456789abcdef".utf8.contains($0) } }

    fileprivate var isReserved: Bool {
        let isOfPrincipal =
            utf8.starts(with: "u-".utf8) && utf8.dropFirst(34).first == UInt8(ascii: "-")
            && utf8.dropFirst(2).prefix(32).allSatisfy { "0123456789abcdef".utf8.contains($0) }
        return isOfPrincipal || utf8.starts(with: "cron/".utf8) || utf8.starts(with: "call/".utf8)
    }

    /// Whether this is the other name, or continues it after a separator. So `k/1` and `k-1` continue `k`, but `k2` does not.
    fileprivate func continues(_ other: String) -> Bool {
        guard utf8.starts(with: other.utf8) else { return false }
        return utf8.dropFirst(other.utf8.count).first.map { "/-_.:#~@+=|,; ".utf8.contains($0) } ?? true
    }
}

extension Job {
    fileprivate var reservedNames: [String] { [key, group?.name, run].compactMap(\.self).filter(\.isReserved) }

    /// Whether a child of this job can have a reserved name.
    fileprivate func canGive(reserved name: String) -> Bool {
        name.utf8.starts(with: "call/\(identity)/".utf8) || reservedNames.contains { name.continues($0) }
    }

    /// Whether the key of a child, which has a slash, continues that of this job.
    fileprivate func canGiveKey(to child: Job, _ subsystems: Set<String>) -> Bool {
        if key.firstPart != nil { return child.key.continues(key) }
        // Anybody can send a job with the key `shop`. Its children must not get the own names of the subsystem `shop`.
        let isOwner = subsystems.contains(key) || (try? JobType(validating: key)) != nil
        return child.key.utf8.starts(with: "\(key)/".utf8) && (!isOwner || child.type.subsystem == type.subsystem)
    }
}
