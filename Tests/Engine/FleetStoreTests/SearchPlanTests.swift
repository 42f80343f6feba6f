import Testing

@testable import FleetOperator

@Suite("The decisions of a search, without a database")
struct SearchPlanTests {
    private func scan(
        _ filter: JobFilter = JobFilter(), source: SearchSource = .all, oldestFirst: Bool = false,
        after: SearchPosition? = nil, enough: Int = 51, within time: Duration = .milliseconds(80)
    ) -> SearchScan {
        let request = SearchScan.Request(
            oldestFirst: oldestFirst, after: after, atMost: 50, enough: enough, timeLimit: time)
        return SearchScan(request, filter: filter, source: source)
    }

    /// Reads full batches without a match until the scan stops, and returns their sizes.
    private func batchSizes(_ start: SearchScan, each duration: Duration) -> [Int] {
        var scan = start
        var sizes: [Int] = []
        while scan.wantsBatch {
            sizes.append(scan.batchSize)
            scan.advance(
                size: scan.batchSize, matches: 0, last: SearchPosition(time: 1, hash: 0), duration: duration,
                elapsed: duration * sizes.count)
        }
        return sizes
    }

    @Test("A filter's lookups are tried in a fixed order")
    func lookups() {
        var filter = JobFilter(key: "k", subject: "acme", run: "r", state: "discarded", cause: "c")
        filter.jobs = []
        #expect(SearchPlan(filter: filter).lookups == [.selected, .run, .cause, .subject, .discarded, .key])
        #expect(SearchPlan(filter: JobFilter(state: "blocked")).lookups == [.blocked])
        #expect(SearchPlan(filter: JobFilter(state: "sleeping")).lookups == [.scheduled])
        #expect(SearchPlan(filter: JobFilter(type: "mail", state: "running")).lookups.isEmpty)
    }

    @Test("Without a short list, a search reads few subjects, or else discarded jobs, or else all jobs")
    func sources() {
        let many = (0...SearchPlan.subjectsMax).map { "c\($0)" }
        let discarded = SearchPlan(filter: JobFilter(subject: "c", state: "discarded"))
        #expect(discarded.source(subjects: ["c1"]) == .subjects(["c1"]))
        #expect(discarded.source(subjects: many) == .discarded)
        #expect(SearchPlan(filter: JobFilter()).source(subjects: []) == .all)
    }

    @Test("Users who see only their own jobs search only their subject, and can leave out the prefix of their keys")
    func user() {
        var filter = JobFilter(key: "k", subject: "b")
        filter.access.seesAll = false
        filter.access.user = "ada"
        filter.access.keyPrefix = "ada:"
        let plan = SearchPlan(filter: filter)
        #expect(plan.subjects?.first == "ada")
        #expect(plan.subjects?.last == "ada")
        #expect(plan.keyStarts == ["k", "ada:k"])
    }

    @Test("A filter's state is a stored state, a wait, or every state that has not ended")
    func states() {
        #expect(SearchPlan(filter: JobFilter(state: "queued")).states == ["queued"])
        let sleeping = SearchPlan(filter: JobFilter(state: "sleeping"))
        #expect(sleeping.states.isEmpty && sleeping.wait == "sleeping")
        let open = SearchPlan(filter: JobFilter(state: "open")).states.sorted()
        #expect(open == ["indeterminate", "queued", "retrying", "running", "scheduled"])
    }

    @Test("A scan begins at its cursor, but never outside the time range")
    func start() {
        let filter = JobFilter(from: 100, until: 200)
        let inside = SearchPosition(time: 150, hash: 7)
        #expect(scan(filter, after: inside).position == inside)
        #expect(scan(filter, oldestFirst: true, after: inside).position == inside)
        let newest = scan(filter, after: SearchPosition(time: 300, hash: 0))
        #expect(newest.position == SearchPosition(time: 200, hash: .min))
        #expect(newest.endTime == 100)
        let oldest = scan(filter, oldestFirst: true, after: SearchPosition(time: 5, hash: 0))
        #expect(oldest.position == SearchPosition(time: 99, hash: .max))
        #expect(oldest.endTime == 199)
    }

    @Test("A scan skips to the next job of a run, and keeps its place among jobs of the same time")
    func skipping() {
        let place = SearchPosition(time: 150, hash: 7)
        var run = scan(after: place)
        run.skip(to: 150)
        #expect(run.position == place)
        run.skip(to: 120)
        #expect(run.position == SearchPosition(time: 121, hash: .min))
        run.skip(to: nil)
        #expect(!run.wantsBatch)
    }

    @Test("Batches grow while they are fast, and are small for payloads")
    func growth() {
        #expect(batchSizes(scan(), each: .milliseconds(16)) == [64, 128, 256, 500, 500])
        #expect(batchSizes(scan(), each: .milliseconds(30)) == [64, 64, 64])
        #expect(batchSizes(scan(within: .seconds(1)), each: .milliseconds(100)).last == 10_000)
        var filter = JobFilter()
        filter.payload = "ada"
        #expect(batchSizes(scan(filter), each: .milliseconds(14)) == [4, 8, 16, 32, 64, 64])
        let listed = scan(source: .listed(JobKeys(subsystems: [], keys: [])))
        #expect(listed.batchSize > SearchPlan.listedJobsMax)
    }

    @Test("A count reads 2,000 jobs even if its time is up, but for at most two seconds more")
    func overtime() {
        #expect(batchSizes(scan(enough: 1_000), each: .milliseconds(100)) == [64, 128, 256, 500, 500, 500, 500])
        #expect(batchSizes(scan(enough: 1_000), each: .seconds(1)) == [64, 128, 256])
        #expect(batchSizes(scan(enough: 1_000, within: .zero), each: .milliseconds(1)) == [64])
    }

    @Test("A scan stops with a cursor when it has enough matches, and without one after a short batch")
    func end() {
        let last = SearchPosition(time: 1, hash: 0)
        var full = scan()
        full.advance(size: 64, matches: 51, last: last, duration: .zero, elapsed: .zero)
        #expect(!full.wantsBatch && full.position == last)
        var short = scan()
        short.advance(size: 63, matches: 0, last: last, duration: .zero, elapsed: .zero)
        #expect(!short.wantsBatch && short.position == nil)
    }

    @Test("A text is searched as each encoder would write it")
    func spellings() {
        #expect(Set(JSONSpellings.of("ada")) == ["ada"])
        #expect(Set(JSONSpellings.of("ü/")) == ["ü/", #"ü\/"#, #"\u00fc/"#, #"\u00fc\/"#])
        #expect(Set(JSONSpellings.of("😀")) == ["😀", #"\ud83d\ude00"#])
        #expect(Set(JSONSpellings.of(#""a": 1"#)) == [#""a": 1"#, #""a":1"#, #"\"a\": 1"#])
        #expect(JSONSpellings.of("\\\n\u{1}").contains(#"\\\n\u0001"#))
    }
}
