// Concurrent waits, as a handler sees them.

extension JobContext {
    /// Runs a branch for each item, all at once, and returns their results in order. Each branch can run steps and wait.
    ///
    /// ```swift
    /// let labels = try await context.all("ship", parcels) { parcel in try await context.call("ship-\(parcel.id)", Ship(parcel)) }
    /// ```
    ///
    /// The attempt ends only when each branch has returned or waits. If a branch throws, the others finish the steps that they have
    /// begun, and start no more. Their waits are withdrawn, and the jobs that they have called are stopped. Only then does this throw
    /// the error, so nothing is booked after your `catch` block. Later attempts get the error of the same branch.
    ///
    /// - Parameters:
    ///   - name: the name of the group. It must differ from the names of the steps.
    ///   - items: must have the same order in each attempt.
    ///   - formerly: the name that the group had before a deploy.
    ///   - branch: gives its steps names that no other branch uses.
    /// - Throws: the error of the first branch that has thrown, and the errors of ``sleep(_:for:formerly:isInserted:)``.
    @discardableResult
    public func all<Item: Sendable, Value: Sendable>(
        _ name: String, _ items: some Sequence<Item>, formerly: String? = nil,
        _ branch: @escaping @Sendable (Item) async throws -> Value
    ) async throws -> [Value] {
        let branches = items.map { item -> AttemptSteps.Branch<Value> in { try await branch(item) } }
        return try await steps(for: name).all(StepDeclaration(name: name, formerly: formerly), branches)
    }

    /// Runs two branches at once, and returns both results. Each branch can run steps and wait.
    ///
    /// ```swift
    /// let (flight, hotel) = try await context.all(
    ///     "book", { try await context.call("flight", Flight(trip)) }, { try await context.call("hotel", Hotel(trip)) })
    /// ```
    ///
    /// The rules are those of ``all(_:_:formerly:_:)``.
    @discardableResult
    public func all<A: Sendable, B: Sendable>(
        _ name: String, formerly: String? = nil, _ first: @escaping @Sendable () async throws -> A,
        _ second: @escaping @Sendable () async throws -> B
    ) async throws -> (A, B) {
        let results = try await all(name, formerly: formerly, mixed: [first, second])
        return (results[0].value(), results[1].value())
    }

    /// Runs three branches at once, and returns their results.
    @discardableResult
    public func all<A: Sendable, B: Sendable, C: Sendable>(
        _ name: String, formerly: String? = nil, _ first: @escaping @Sendable () async throws -> A,
        _ second: @escaping @Sendable () async throws -> B, _ third: @escaping @Sendable () async throws -> C
    ) async throws -> (A, B, C) {
        let results = try await all(name, formerly: formerly, mixed: [first, second, third])
        return (results[0].value(), results[1].value(), results[2].value())
    }

    /// Runs four branches at once, and returns their results.
    @discardableResult
    public func all<A: Sendable, B: Sendable, C: Sendable, D: Sendable>(
        _ name: String, formerly: String? = nil, _ first: @escaping @Sendable () async throws -> A,
        _ second: @escaping @Sendable () async throws -> B, _ third: @escaping @Sendable () async throws -> C,
        _ fourth: @escaping @Sendable () async throws -> D
    ) async throws -> (A, B, C, D) {
        let results = try await all(name, formerly: formerly, mixed: [first, second, third, fourth])
        return (results[0].value(), results[1].value(), results[2].value(), results[3].value())
    }

    /// Waits for the first of several waits, and returns the result of its branch.
    ///
    /// ```swift
    /// let approval: Approval? = try await context.first(
    ///     "answer",
    ///     { try await context.signal(Order.approved) },
    ///     {
    ///         try await context.sleep("too-late", for: .days(3))
    ///         return nil
    ///     })
    /// ```
    ///
    /// Each branch must begin with a sleep, a signal or a call. The wait that is over first wins, also if it has failed, and only its
    /// branch goes on. The other waits are withdrawn, and the jobs that they have called are stopped before that.
    ///
    /// - Parameters:
    ///   - name: the name of the group. It must differ from the names of the steps.
    ///   - formerly: the name that the group had before a deploy.
    ///   - branches: must have the same order in each attempt.
    /// - Throws: the error of the winner, and the errors of ``sleep(_:for:formerly:isInserted:)``.
    @discardableResult
    public func first<Value: Sendable>(
        _ name: String, formerly: String? = nil, _ branches: @Sendable () async throws -> Value...
    ) async throws -> Value {
        try await steps(for: name).first(StepDeclaration(name: name, formerly: formerly), branches)
    }

    private func all(_ name: String, formerly: String?, mixed branches: [AttemptSteps.Branch<any Sendable>])
        async throws
        -> [BranchResult]
    {
        try await steps(for: name).all(StepDeclaration(name: name, formerly: formerly), branches).map(BranchResult.init)
    }
}

/// The result of one of several branches with different types.
private struct BranchResult {
    let result: any Sendable

    /// The cast cannot fail, because the caller asks for the type of the closure that has returned the result.
    func value<Value>() -> Value { result as! Value }
}
