/// The values at which something becomes an alarm or a fault.
package struct Thresholds: Sendable {
    /// A server counts as silent if its last answer is older than three refreshes and three seconds.
    static func silentSeconds(interval: Double) -> Double { max(3 * interval, 3) }
    /// An alarm that can be a passing state needs this many samples in a row, over this long.
    static let lastingSamples = 3, lastingSeconds = 2.0
    static let overdueSeconds = 60.0
    /// A lease is late if less than this share of it is left.
    static let leaseShare = 0.4
    /// How long a lost worker is reported, unless a new worker with its name has started.
    static let lostSeconds = 300.0
    /// A host is failing if this many of its jobs were discarded in the last hour. A type is failing if this many attempts, and
    /// at least half of all, were retried in the last `retryMinutes`.
    static let failuresMany = 10
    static let retryMinutes = 5
    /// The number of names in a list; the rest is only counted.
    static let namesMax = 3
    /// The same for the list of a merged alarm.
    static let mergedMax = 6

    /// The maximum number of messages in `gaia.dead`, and in `gaia.unroutable`.
    package var deadLettersMax = 100
    /// The maximum difference between two clocks. The broker gives its time in whole seconds.
    package var clockApartMax: Duration = .seconds(5)
    /// The minimum free disk space above the broker's limit, in bytes.
    package var diskHeadroomBytesMin = 1 << 30
    /// The maximum share of the broker's memory limit.
    package var memoryShareMax = 0.9
    /// The maximum share of the database's connections.
    package var connectionShareMax = 0.8
    /// The maximum age of a transaction.
    package var transactionAgeMax: Duration = .seconds(600)
    /// The longest time that the database keeps the session of a machine that has disappeared.
    package var vanishedSessionMax: Duration = .seconds(60)

    /// The shortest consumer timeout of the broker that lets workers hand their messages over to the ledger.
    package var consumerTimeoutMin: Duration = .seconds(120)

    package init() {}
}
