import FleetStore

/// A place in the order of a search. The jobs of one transaction have the same time, so a hash of subsystem and key comes second.
///
/// A cursor holds just these two values. So it reveals no job's key, and stays valid whichever source the next call reads.
struct SearchPosition: Sendable, Comparable {
    /// A job's time of creation, in microseconds since 1970.
    let time: Int64
    let hash: Int64

    var cursor: String { "\(time)/\(hash)" }

    static func < (left: Self, right: Self) -> Bool { (left.time, left.hash) < (right.time, right.hash) }

    /// The position from which a search reads all jobs that were created at `time`, and those beyond.
    static func ahead(of time: Int64, oldestFirst: Bool) -> Self {
        oldestFirst ? Self(time: time - 1, hash: .max) : Self(time: time + 1, hash: .min)
    }
}

/// The progress of one search: where it continues, how many jobs it reads next, and when it stops.
///
/// A search reads jobs in batches, and checks the time in between. Disk reads can be slow, so batches start small and grow while
/// they are fast. It stops when no jobs are left, it has counted enough matches, or its time is up.
struct SearchScan {
    /// What the caller wants.
    struct Request {
        var oldestFirst = false
        var after: SearchPosition?
        /// The size of the page.
        var atMost: Int
        /// Counting stops at this many matches.
        var enough: Int
        var timeLimit: Duration

        /// Whether the caller wants to know more than the page, and whether another one follows.
        var isCounting: Bool { enough > atMost + 1 }
    }

    /// A busy database can need the whole time for one batch. People expect a few hundred jobs to be counted exactly even then. So
    /// if we count, we read at least this many jobs, unless that takes ``overtime`` more.
    private static let countedMin = 2_000
    private static let overtime = Duration.seconds(2)
    /// The largest batch while time is short.
    private static let hurriedBatchMax = 500

    let request: Request
    /// The far end of the filter's time range. It belongs to the range.
    let endTime: Int64
    private let batchMin: Int
    private let batchMax: Int

    /// The next batch begins after this position. Nil if no jobs are left.
    private(set) var position: SearchPosition?
    private(set) var batchSize: Int
    private(set) var matches = 0
    private var jobsRead = 0
    private var hasStopped = false

    init(_ request: Request, filter: JobFilter, source: SearchSource) {
        self.request = request
        let first: Int64 = filter.from ?? 0
        let last: Int64 = (filter.until ?? IndexCursor.microsecondsMax) - 1
        endTime = request.oldestFirst ? last : first
        let start = SearchPosition.ahead(of: request.oldestFirst ? first : last, oldestFirst: request.oldestFirst)
        let after = request.after ?? start
        position = request.oldestFirst ? max(start, after) : min(start, after)

        if !filter.payload.isEmpty {
            // A payload can have a megabyte.
            (batchMin, batchMax) = (4, 64)
        } else if source.listedJobs != nil {
            // We must look up all listed jobs to sort them, so one batch takes them all.
            (batchMin, batchMax) = (SearchPlan.listedJobsMax + 1, SearchPlan.listedJobsMax + 1)
        } else {
            batchMin = min(Self.hurriedBatchMax, max(64, request.atMost + 1))
            batchMax = request.timeLimit >= .seconds(1) ? 10_000 : Self.hurriedBatchMax
        }
        batchSize = batchMin
    }

    var wantsBatch: Bool { position != nil && !hasStopped }

    /// Skips the jobs before the next one that can match.
    ///
    /// - Parameter time: when that job was created. Nil if there is none.
    mutating func skip(to time: Int64?) {
        guard time != position?.time else { return }
        position = time.map { SearchPosition.ahead(of: $0, oldestFirst: request.oldestFirst) }
    }

    /// Notes a batch of `size` jobs that has ended at `last`.
    ///
    /// - Parameters:
    ///   - duration: how long this batch took.
    ///   - elapsed: the time since the search began.
    mutating func advance(size: Int, matches found: Int, last: SearchPosition?, duration: Duration, elapsed: Duration) {
        position = size < batchSize ? nil : last
        matches += found
        jobsRead += size
        let needsMore = request.isCounting && jobsRead < Self.countedMin
        let overtime: Duration = needsMore && request.timeLimit > .zero ? Self.overtime : .zero
        hasStopped = matches >= request.enough || elapsed >= request.timeLimit + overtime
        if duration < request.timeLimit / 4 {
            batchSize = min(batchMax, batchSize * 2)
        } else if needsMore {
            batchSize = min(Self.hurriedBatchMax, batchMax, batchSize * 2)
        } else {
            batchSize = batchMin
        }
    }
}
