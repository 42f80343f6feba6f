import BacklogCapability
import FleetModel
import FleetOperator
import FleetStore

/// What a job in the backlog waits for.
extension JobExplainer {
    /// Nil if the job waits for its time, such as a retry.
    func backlog(_ identity: JobIdentity, _ job: JobDiagnostics, _ place: BacklogPlace) async throws -> Verdict? {
        switch place.state {
        case .replaced:
            let other = place.replacingKey.map { "\(identity.subsystem)/\($0.defused)" } ?? "a later job"
            return (
                "replaced", "It was replaced by \(other) in \(group(place)), and gets its result if that job succeeds."
            )
        case .new, .behind: return try await behind(identity, place)
        case .limited: return try await limited(place.limit ?? "")
        case .taken where job.state == .running:
            return ("due", "The leader or a worker returns it to the backlog.\(try await orphan())")
        case .taken where job.state == .queued:
            return (
                "taken", "\(place.worker ?? "A worker") has picked it from the backlog, and has not claimed it yet."
            )
        case .ready: return try await ready(identity, job, place)
        case .away, .blocked, .taken:
            if let time = place.notBefore {
                return place.isDebounced
                    ? ("debounced", "Its quiet time ends at \(time). Until it starts, a later job can replace it.")
                    : ("returned", "A worker has returned it to the backlog. It can start again at \(time).")
            }
            if job.wait ?? .zero > .zero { return nil }
            return ("due", "It is due, and keeps its place. The leader makes it ready.\(try await orphan())")
        }
    }

    /// What a job that has ended means for its group. Empty if nothing.
    func blockedGroup(_ identity: JobIdentity, _ job: JobDiagnostics) -> String {
        guard let place = job.place, place.state == .blocked, job.blocksGroup else { return "" }
        return "It blocks \(group(place)), with \(Self.jobs(place.behind)) behind it."
            + command(" To go on without it: \(shell: "gaia backlog skip \(identity)")")
    }

    private func group(_ place: BacklogPlace) -> String { "its group '\(shown(place.group ?? ""))'" }

    private func orphan() async throws -> String {
        try await store.leader()?.leads == true ? "" : " There is no leader: start gaia dispatcher"
    }

    private func limited(_ name: String) async throws -> Verdict {
        let pause = try await store.limitRules().closed.filter { $0.name.covers(limit: name) }.map(\.pause).max()
        let closed = pause.map { " The limit is closed for another \(Format.span($0 / .seconds(1)))." } ?? ""
        return (
            "limited",
            "It waits for the limit \(shown(name)), without a slot.\(closed)\(command(" To see the limits: gaia limit list"))"
        )
    }

    private static func jobs(_ count: Int) -> String {
        (count >= BacklogPlace.countMax ? "at least " : "") + Format.jobs(min(count, BacklogPlace.countMax))
    }

    private func behind(_ identity: JobIdentity, _ place: BacklogPlace) async throws -> Verdict {
        guard place.ahead > 0, let key = place.firstKey else {
            return ("due", "It is first in \(group(place)). The leader makes it ready.\(try await orphan())")
        }
        let ordinals = ["second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth", "tenth"]
        let first = JobIdentity(subsystem: identity.subsystem, key: key)
        let position =
            place.ahead <= ordinals.count
            ? "It is \(ordinals[place.ahead - 1]) in \(group(place)), behind \(first.defused)"
            : "It has \(Self.jobs(place.ahead)) ahead of it in \(group(place)). The first is \(first.defused)"
        guard let job = try await store.diagnostics(of: first) else { return ("behind", "\(position).") }
        if job.place?.state == .blocked, job.blocksGroup {
            let what = job.state == .indeterminate ? "is indeterminate" : "was \(job.state.rawValue)"
            let next = try await advice.text(for: first, as: "that job")
            let skip = command("To go on without it: \(shell: "gaia backlog skip \(first)")")
            return ("group-blocked", Self.joined(["\(position), which \(what) and blocks the group.", next, skip]))
        }
        return ("behind", "\(position), which \(try await doing(job, first))")
    }

    private func doing(_ job: JobDiagnostics, _ identity: JobIdentity) async throws -> String {
        if job.state.isFinal { return "has just ended." }
        if job.state == .running, let owner = job.owner, owner.isOwner { return "is running on \(owner.name)." }
        if let wait = job.stepWait {
            return "waits in a step (\(wait))\(command("; see \(shell: "gaia job explain \(identity)")", else: "."))"
        }
        if job.pause != nil { return "is paused." }
        if job.wait ?? .zero > .zero, let time = job.notBefore {
            return job.state == .retrying ? "retries at \(time)." : "runs at \(time)."
        }
        if let limit = job.place?.limit { return "waits for the limit \(shown(limit))." }
        return "waits too\(command("; see \(shell: "gaia job explain \(identity)")", else: "."))"
    }

    private func ready(_ identity: JobIdentity, _ job: JobDiagnostics, _ place: BacklogPlace) async throws -> Verdict {
        if let limit = place.limit, place.hasRoots { return try await limited(limit) }
        if let verdict = try await verdictOfFeature(identity, job) { return verdict }
        guard place.isServed else {
            let isServed = try await store.workers().contains {
                $0.state != "gone" && $0.subsystems.contains(identity.subsystem)
            }
            if !isServed, try await parts.takers(store)[identity.subsystem] == nil {
                return ("no-taker", "It is ready in the backlog, but \(try await unserved(identity.subsystem)).")
            }
            return ("no-taker", "It is ready in the backlog, but no live worker runs \(job.type). Start such a worker.")
        }
        if !place.hasRoots { return try await lacking(place.roots, type: job.type) }
        if job.crashes >= 2 {
            return ("needs-idle-worker", "Two workers died with it, so it waits for a worker that has no other jobs.")
        }
        let start = "It is ready in the backlog, and waits for a slot."
        if place.hasHigher { return ("lower-priority", "\(start) Jobs with a higher priority start first.") }
        let line = place.ahead > 0 ? " It has \(Self.jobs(place.ahead)) of its subject and type ahead of it." : ""
        guard place.hasOthers else { return ("ready", start + line) }
        let who = place.hasSubject ? "Its subject" : "It has no subject, and such jobs have one share. That share"
        let weight = place.weight == 1 ? "" : ", with the weight \(Format.weight(place.weight))"
        return (
            "fair-share",
            "\(start) \(who) has \(Self.jobs(place.subjectWaiting)) waiting, and shares the slots with other subjects\(weight): "
                + "it uses \(Format.count(place.subjectRunning)) of the \(Format.count(place.running)) in use.\(line)"
        )
    }
}

extension String {
    /// Whether this is the name of that limit, or a pattern that matches it.
    package func covers(limit name: String) -> Bool {
        hasSuffix(".*") ? name.utf8.starts(with: utf8.dropLast()) : name.utf8.elementsEqual(utf8)
    }
}
