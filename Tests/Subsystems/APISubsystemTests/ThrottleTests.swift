import APISubsystem
import FleetModel
import Foundation
import Synchronization
import Testing

extension ServerTests {
    @Suite("Retry-After and the fleet's limits", .timeLimit(.minutes(30)))
    struct ThrottleTests {
        @Test(
            "After Retry-After all workers stop the sender's calls to the host; only running calls finish",
            arguments: [429, 503])
        func closed(_ status: Int) async throws {
            try await WebService.with { service async throws in
                let limits = InMemoryLimits()
                // Two workers, each with four running calls to the host and many more that wait for a slot.
                let settings = try localSettings { $0.connectionsPerHost = 4 }
                let ends = try await withAPI(settings) { one async throws in
                    try await withAPI(settings) { other async throws in
                        try await withThrowingTaskGroup(of: JobFailure.self) { group in
                            for number in 0..<200 {
                                let api = number % 2 == 0 ? one : other
                                group.addTask {
                                    try await api.failure(
                                        RequestParameters(url: "\(service.url)/status/\(status)?after=600"),
                                        context(limits: limits))
                                }
                            }
                            return try await group.reduce(into: [JobFailure]()) { $0.append($1) }
                        }
                    }
                }
                #expect(ends.count == 200)
                for end in ends {
                    guard case .throttled(let pause) = end.kind else {
                        Issue.record("not throttled: \(end)")
                        continue
                    }
                    #expect(pause > .seconds(400) && pause < .seconds(800))
                }
                #expect(ends.contains { $0.code == "limit.closed" })
                let requests = try await service.counts().requests
                #expect(requests <= 8, "each worker had four running calls")
                #expect(limits.closed.keys.map { $0.hasPrefix("api.pause.127.0.0.1.sender.") } == [true])
            }
        }

        @Test("Other hosts are not affected")
        func others() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits()
            try await withAPI { api async throws in
                _ = try await api.failure(RequestParameters(url: "\(url)/status/429?after=60"), context(limits: limits))
                let other = url.replacing("127.0.0.1", with: "localhost")
                #expect(
                    try await api.call(RequestParameters(url: "\(other)/echo"), context(limits: limits)).status == 200)
                let end = try await api.failure(RequestParameters(url: "\(url)/echo"), context(limits: limits))
                #expect(end.code == "limit.closed")
            }
        }

        @Test("Retry-After does not stop calls if its status is expected or below 400")
        func expected() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits()
            try await withAPI { api async throws in
                _ = try await api.call(
                    RequestParameters(url: "\(url)/status/429?after=60", expectedStatus: [429]), context(limits: limits)
                )
                _ = try await api.failure(RequestParameters(url: "\(url)/status/302?after=60"), context(limits: limits))
                _ = try await api.failure(RequestParameters(url: "\(url)/status/503"), context(limits: limits))
                #expect(limits.closed.isEmpty)
            }
        }

        @Test("Each call counts, in total and for its host")
        func spent() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits()
            try await withAPI { api async throws in
                for _ in 0..<3 {
                    _ = try await api.call(RequestParameters(url: "\(url)/echo"), context(limits: limits))
                }
            }
            #expect(limits.spent["api.all"] == 3)
            #expect(limits.spent["api.host.127.0.0.1"] == 3)
        }

        @Test("If the rate limit is exhausted, the job is throttled without a call")
        func rate() async throws {
            try await WebService.with { service async throws in
                let limits = InMemoryLimits(rates: ["api.host.127.0.0.1": .init(perSecond: 0.01, burst: 2)])
                try await withAPI { api async throws in
                    let parameters = RequestParameters(url: "\(service.url)/echo")
                    for _ in 0..<2 { _ = try await api.call(parameters, context(limits: limits)) }
                    let end = try await api.failure(parameters, context(limits: limits))
                    #expect(end.code == "limit.busy")
                }
                #expect(try await service.counts().requests == 2)
            }
        }

        @Test("A call that one limit stops uses no unit of the others", arguments: ["rate of all", "rate", "permit"])
        func nothingBurnt(_ usedUp: String) async throws {
            let host = "api.host.127.0.0.1"
            let name = usedUp == "rate of all" ? "api.all" : host
            let limits = InMemoryLimits(
                rates: usedUp == "permit" ? [:] : [name: .init(perSecond: 0.0001, burst: 1)],
                concurrency: usedUp == "permit" ? [host: 0] : [:])
            try await limits.spend(1, of: name)
            try await withAPI { api async throws in
                let end = try await api.failure(RequestParameters(url: "http://127.0.0.1:1/"), context(limits: limits))
                #expect(end.limitWait?.name == name)
            }
            #expect(["api.all", host].map { limits.spent[$0] ?? 0 }.reduce(0, +) == 1)
        }

        @Test("The limit on all connections applies across hosts, and a waiting call starts when another ends")
        func connections() async throws {
            let url = try await WebService.shared.value.url
            let settings = try localSettings { ($0.connections, $0.connectionsPerHost) = (2, 2) }
            try await withAPI(settings) { api async throws in
                let holders = [url, url.replacing("127.0.0.1", with: "localhost")].map { host in
                    Task {
                        try await api.call(RequestParameters(url: "\(host)/silence", timeoutMilliseconds: 240_000))
                            .status
                    }
                }
                while api.load.active < 2 { await Task.yield() }
                let waiting = Task { try await api.call(RequestParameters(url: "\(url)/echo")).status }
                while api.load.waiting < 1 {
                    try Task.checkCancellation()
                    await Task.yield()
                }
                #expect(api.load.active == 2)
                holders[1].cancel()
                #expect(try await waiting.value == 200)
                holders[0].cancel()
                for holder in holders { await #expect(throws: (any Error).self) { try await holder.value } }
            }
        }

        @Test("A host's slots limit the running calls, and are released however a call ends")
        func permits() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits(concurrency: ["api.host.127.0.0.1": 1])
            try await withAPI { api async throws in
                for path in ["echo", "status/500", "silence", "bytes/5000"] {
                    let parameters = RequestParameters(url: "\(url)/\(path)", timeoutMilliseconds: 50)
                    do { _ = try await api.call(parameters, context(limits: limits)) } catch {}
                }
                // The only slot is free again.
                let permit = try await limits.enter("api.host.127.0.0.1", within: .zero)
                limits.leave(permit)
            }
        }
    }
}
