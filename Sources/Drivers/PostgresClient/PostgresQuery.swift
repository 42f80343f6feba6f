/// Statements with their parameters, and how to read their answer. The generated functions of `SQL` return these.
///
///     let paused = try await pool.execute(SQL.pauseList())
///     let (workers, leader) = try await pool.execute(SQL.statusWorkers(limit: 100).and(SQL.statusLeader(lockClass: 1)))
///
/// The statements of one query need one round trip, and are one transaction unless you use ``commit(then:)``.
/// Each sees the changes of those before it.
package struct PostgresQuery<Answer>: Sendable {
    typealias Reader = @Sendable (ArraySlice<PostgresRows>) throws(PostgresError) -> Answer

    package let units: [(PostgresStatement, [PostgresValue])]
    /// Gets one result for each unit.
    let read: Reader

    init(units: [(PostgresStatement, [PostgresValue])], read: @escaping Reader) {
        self.units = units
        self.read = read
    }

    /// The text of its statements, with `$1`, `$2` and so on for the parameters.
    package var sql: String { units.map(\.0.sql).joined(separator: ";\n") }

    /// Sends nothing. Use it in place of a query that is not needed this time.
    package static func skipped(_ answer: Answer) -> Self where Answer: Sendable {
        Self(units: []) { _ in answer }
    }

    package func map<Other>(_ transform: @escaping @Sendable (Answer) -> Other) -> PostgresQuery<Other> {
        PostgresQuery<Other>(units: units) { results throws(PostgresError) in transform(try read(results)) }
    }

    /// Runs `next` after this query, and returns both answers.
    package func and<Next>(_ next: PostgresQuery<Next>) -> PostgresQuery<(Answer, Next)> {
        PostgresQuery<(Answer, Next)>(units: units + next.units) { results throws(PostgresError) in
            (try read(results.prefix(units.count)), try next.read(results.dropFirst(units.count)))
        }
    }

    package func and<Second, Third>(_ second: PostgresQuery<Second>, _ third: PostgresQuery<Third>)
        -> PostgresQuery<(Answer, Second, Third)>
    {
        and(second).and(third).map { ($0.0.0, $0.0.1, $0.1) }
    }

    /// Runs `first` before this query, and ignores its answer.
    package func after<First>(_ first: PostgresQuery<First>) -> Self { first.and(self).map { $0.1 } }

    /// Runs `last` after this query, and ignores its answer.
    package func before<Last>(_ last: PostgresQuery<Last>) -> Self { and(last).map { $0.0 } }

    /// Commits this query, and then runs `next` as a second transaction, all in one round trip. Use it to free locks before a large answer
    /// is sent. Only a pool can run it, and not inside `atomically`.
    ///
    /// After an error you do not know whether this query was committed. So both must be safe to repeat.
    package func commit<Next>(then next: PostgresQuery<Next>) -> PostgresQuery<(Answer, Next)> {
        // Without a BEGIN, the COMMIT of an implicit transaction causes a warning.
        let boundary: [PostgresStatement] = [.begin, .commit, .nextTransaction]
        return before(PostgresQuery<Void>(units: boundary.map { ($0, []) }) { _ in }).and(next)
    }

    /// Runs the queries in their order, and returns the answer of each.
    package static func all<Each>(_ queries: [PostgresQuery<Each>]) -> Self where Answer == [Each] {
        Self(units: queries.flatMap(\.units)) { results throws(PostgresError) in
            var rest = results
            return try queries.map { query throws(PostgresError) in
                defer { rest = rest.dropFirst(query.units.count) }
                return try query.read(rest.prefix(query.units.count))
            }
        }
    }
}

extension PostgresStatement {
    fileprivate static let begin = PostgresStatement(name: "begin", sql: "BEGIN")
    fileprivate static let commit = PostgresStatement(name: "commit", sql: "COMMIT")
    /// Behind a pooler, the connection sends the settings of the new transaction in its place.
    static let nextTransaction = PostgresStatement(name: "next-transaction", sql: "select")
}

/// The kinds of statements. Only generated code calls these.
extension PostgresStatement {
    package typealias RowReader<Row> = @Sendable (PostgresRow) throws(PostgresError) -> Row

    /// The number of rows that were inserted, updated, deleted or selected.
    package func count(_ values: [PostgresValue]) -> PostgresQuery<Int> {
        PostgresQuery(units: [(self, values)]) { $0[$0.startIndex].affectedRows }
    }

    /// The only row. Any other number of rows is an error.
    package func one<Row>(_ values: [PostgresValue], _ read: @escaping RowReader<Row>) -> PostgresQuery<Row> {
        PostgresQuery(units: [(self, values)]) { results throws(PostgresError) in
            try read(results[results.startIndex].single())
        }
    }

    /// The first row, if there is one.
    package func optional<Row>(_ values: [PostgresValue], _ read: @escaping RowReader<Row>) -> PostgresQuery<Row?> {
        PostgresQuery(units: [(self, values)]) { results throws(PostgresError) in
            try results[results.startIndex].first.map(read)
        }
    }

    package func many<Row>(_ values: [PostgresValue], _ read: @escaping RowReader<Row>) -> PostgresQuery<[Row]> {
        PostgresQuery(units: [(self, values)]) { results throws(PostgresError) in
            try results[results.startIndex].map(read)
        }
    }
}

extension PostgresValue {
    /// Encodes an optional parameter. The compiler checks a list of these much faster than one of `value.map { … } ?? .null`.
    package static func orNull<Value>(_ value: Value?, _ encode: (Value) -> PostgresValue) -> PostgresValue {
        value.map(encode) ?? .null
    }
}

/// A pool or a session.
package protocol PostgresExecutor: Sendable {
    func pipeline(_ units: [(PostgresStatement, [PostgresValue])]) async throws(PostgresError) -> [PostgresRows]
}

extension PostgresExecutor {
    @discardableResult
    package func execute<Answer>(_ query: PostgresQuery<Answer>) async throws(PostgresError) -> Answer {
        try query.read(await pipeline(query.units)[...])
    }
}

extension PostgresPool: PostgresExecutor {}
extension PostgresSession: PostgresExecutor {}
