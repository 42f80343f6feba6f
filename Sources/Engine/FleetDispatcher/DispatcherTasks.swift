/// A snapshot of what a dispatcher does.
package struct DispatcherTasks: Codable, Sendable {
    package struct Duty: Codable, Sendable {
        /// Seconds since its last successful round; nil before the first.
        package let age: Double?
        /// The error of its last round, if that failed.
        package let error: String?

        enum CodingKeys: String, CodingKey {
            case error
            case age = "age_s"
        }
    }

    package struct Pool: Codable, Sendable {
        package let connected, busy, waiting: Int
    }

    package let leads: Bool
    /// The current term, if this dispatcher leads.
    package let term: Int64?
    package let duties: [String: Duty]
    package let database: Pool
}

extension Dispatcher {
    /// What this dispatcher does now.
    package var tasks: DispatcherTasks {
        let (term, duties) = leadership.now
        let pool = pool.status
        return DispatcherTasks(
            leads: term != nil, term: term,
            duties: duties.mapValues { duty in
                DispatcherTasks.Duty(age: duty.lastSuccess.map { (.now - $0) / .seconds(1) }, error: duty.error)
            }, database: .init(connected: pool.connected, busy: pool.busy, waiting: pool.waiting))
    }
}
