// Sleeps, signals and calls, and the branches of `all` and `first`, which let a job wait for several at once.

extension AttemptSteps {
    /// Writes a wait with the function that it gets, under the name that it gets.
    typealias Registration = (String, (StepWrite) async throws -> StepAnswer) async throws -> StepAnswer

    /// Returns the recorded name and the JSON text of a sleep, a signal or a call that is over.
    func wait(_ declaration: StepDeclaration, kind: StepKind, _ register: Registration) async throws -> (
        name: String, output: String
    ) {
        let branch = place.branch
        let visit = try await visit(declaration, kind: kind)
        func ask() async throws -> StepAnswer {
            try await releasingName(of: visit) {
                try await awaitTurn(of: visit)
                return try await register(visit.name) { try await write($0, step: visit.name, options: visit.options) }
            }
        }
        var answer = visit.recordedEnd
        if let race = read({ $0.attempt[branch: branch].mustWait ? $0.attempt[branch: branch].owner : nil }) {
            if read({ $0.attempt.groups[race.group].chosen == nil }) {
                if answer == nil, visit.row?.answer != .withdrawn { answer = try await ask() }
                try await awaitWinner(of: race.group, index: race.index, at: visit.name)
                if answer == .waiting { answer = nil }
            }
            try update { state in
                state.attempt.change(branch: branch) { $0.mustWait = false }
                if state.attempt.groups[race.group].chosen != race.index { throw BranchStopped() }
            }
        }
        if answer == nil { answer = try await ask() }
        guard let answer, answer != .waiting else { throw await park(at: visit.name, .wait) }
        return (visit.name, try await deliver(answer, visit))
    }

    /// The branch that reaches its wait last asks the ledger for all of them.
    private func awaitWinner(of group: Int, index: Int, at wait: String) async throws {
        if isWindingDown { throw cancellation }
        let branch = place.branch
        let (name, waits) = try update { state -> (String, [String]?) in
            if state.attempt.isStopped(branch) { throw BranchStopped() }
            state.attempt.groups[group].waits[index] = wait
            let race = state.attempt.groups[group]
            return (race.name, race.waits.count < race.count ? nil : race.waits.sorted { $0.key < $1.key }.map(\.value))
        }
        guard let waits else {
            await ownWatch?.settle()
            do { return try await pause(at: wait, for: .winner(group: group)) } catch {
                await prepareToThrow()
                throw error
            }
        }
        let answer = try await write(.first(steps: waits), step: name)
        if answer == .waiting { throw await park(at: wait, .wait) }
        guard case .succeeded(let output) = answer,
            let winner = RawJSON(unchecked: output)["branch"].flatMap({ Int($0.text) }), waits.indices.contains(winner)
        else { throw StepError.invalid("the group '\(name)' got the unexpected answer '\(answer)'; run 'gaia doctor'") }
        update { $0.attempt.choose(winner, of: group) }
    }

    // MARK: Groups

    typealias Branch<Value> = @Sendable () async throws -> Value

    /// See ``JobContext/all(_:_:formerly:_:)``.
    func all<Value: Sendable>(_ declaration: StepDeclaration, _ branches: [Branch<Value>]) async throws -> [Value] {
        let visit = try await visit(declaration, kind: .all)
        let stoppedBy = visit.row?.answer == .again ? nil : visit.row?.branch
        let (group, results) = await run(branches, of: visit, chosen: stoppedBy)
        try checkOpen(after: results)
        guard let chosen = read({ $0.attempt.groups[group].chosen }) else { return try results.map { try $0.get() } }
        var write = StepWrite.resume
        if results.indices.contains(chosen), case .failure(let error) = results[chosen] {
            if visit.recordedEnd != nil { throw error }
            write = .stop(branch: chosen, steps: read { $0.attempt.stoppedSteps(of: group) })
        }
        if isWindingDown { throw cancellation }
        let branch = place.branch
        if read({ $0.attempt.isStopped(branch) }) { throw BranchStopped() }
        // Without the row, a replay could take another branch than the handler does now.
        let answer = try await endingAttemptOnError { try await self.write(write, step: visit.name) }
        guard answer != .waiting, write != .resume, case .failure(let error) = results[chosen] else {
            throw await park(at: visit.name, .wait)
        }
        throw error
    }

    /// See ``JobContext/first(_:formerly:_:)``.
    func first<Value: Sendable>(_ declaration: StepDeclaration, _ branches: [Branch<Value>]) async throws -> Value {
        let visit = try await visit(declaration, kind: .first)
        let winner = visit.recordedEnd == nil ? nil : visit.row?.branch
        guard branches.indices.contains(winner ?? 0) else {
            throw StepError.invalid(
                winner == nil
                    ? "the group '\(visit.name)' has no branch; give it at least one"
                    : "the group '\(visit.name)' no longer has the branch that has won; keep its branches in their order"
            )
        }
        let (group, results) = await run(branches, of: visit, chosen: winner)
        try checkOpen(after: results)
        guard let chosen = read({ $0.attempt.groups[group].chosen }) else {
            throw isWindingDown ? cancellation : BranchStopped()
        }
        return try results[chosen].get()
    }

    /// Throws if the branches have ended because the attempt does, and not by themselves.
    private func checkOpen<Value>(after results: [Result<Value, any Error>]) throws {
        let errors = results.compactMap { if case .failure(let error) = $0 { error } else { nil } }
        // The handler must not hide that an effect is unknown.
        let unsafe = errors.first { ($0 as? JobFailure)?.kind == .unsafe }
        if read(\.attempt.isClosed) { throw unsafe ?? errors.first { $0 is StepError } ?? JobSuspension() }
        if Task.isCancelled, !errors.isEmpty { throw unsafe ?? CancellationError() }
        if isWindingDown, let error = errors.first(where: Self.mayPass) { throw error }
    }

    private func endingAttemptOnError(_ work: () async throws -> StepAnswer) async throws -> StepAnswer {
        do { return try await work() } catch {
            if !Task.isCancelled { update { $0.attempt.close(as: Self.ending(with: error)) } }
            throw error
        }
    }

    private static func ending(with error: any Error) -> AttemptEnding {
        .later(after: error) ?? AttemptEnding(rank: .refusal, outcome: .failed(JobFailure(error)))
    }

    /// Runs each branch in a child task until all have ended. No branch is cancelled because of another.
    private func run<Value: Sendable>(_ branches: [Branch<Value>], of visit: Visit, chosen: Int?) async -> (
        group: Int, results: [Result<Value, any Error>]
    ) {
        let outer = place
        let (group, firstBranch) = update {
            $0.attempt.beginGroup(
                visit.name, in: outer.branch, count: branches.count, isRace: visit.kind == .first, chosen: chosen)
        }
        let results = await withTaskGroup(of: (Int, Result<Value, any Error>).self) { tasks in
            for (index, branch) in branches.enumerated() {
                var place = outer
                place.branch = firstBranch + index
                let watch = makeWatch()
                tasks.addTask(executorPreference: watch) { [place] in
                    await Self.$place.withValue(place) {
                        (index, await self.run(branch, index: index, of: group, visit, on: watch))
                    }
                }
            }
            var results: [(Int, Result<Value, any Error>)] = []
            for await result in tasks { results.append(result) }
            return results.sorted { $0.0 < $1.0 }.map(\.1)
        }
        await prepareToThrow()
        return (group, results)
    }

    private func run<Value>(
        _ branch: Branch<Value>, index: Int, of group: Int, _ visit: Visit, on watch: ChildTaskWatch
    ) async -> Result<
        Value, any Error
    > {
        let id = place.branch
        update { $0.attempt.change(branch: id) { ($0.task, $0.watch) = (Self.currentTask, watch) } }
        defer { refuseDroppedChild(of: watch) }
        var failure: (any Error)?
        defer { update { end(branch: id, index: index, of: group, visit, failure, &$0.attempt) } }
        do { return .success(try await branch()) } catch {
            // A snooze or a limit is no failure of the branch, so the other branches go on.
            guard undoReason == nil, let later = AttemptEnding.later(after: error) else {
                failure = error
                return .failure(error)
            }
            update { _ = $0.attempt.detainedBranches.insert(id) }
            let error = await park(at: visit.name, later)
            failure = error
            return .failure(error)
        }
    }

    private func end(
        branch id: Int, index: Int, of group: Int, _ visit: Visit, _ error: (any Error)?, _ state: inout AttemptState
    ) {
        defer { state.endBranch(id, of: group) }
        // The group throws the error of another branch, and that must not hide an unknown effect.
        if let failure = error as? JobFailure, failure.kind == .unsafe, undoReason == nil, state.isStopped(id) {
            return state.close(as: AttemptEnding(rank: .indeterminate, outcome: .failed(failure)))
        }
        if undoReason != nil || state.isClosed || Task.isCancelled || state.isStopped(id) { return }
        if visit.kind == .all, error != nil { return state.choose(index, of: group) }
        guard state[branch: id].mustWait else { return }
        // The other branches would wait for this one for ever.
        let flaw =
            "a branch of '\(visit.name)' has no wait; each branch of 'first' must begin with a sleep, a signal or a call"
        state.close(as: Self.ending(with: error ?? StepError.invalid(flaw)))
    }
}
