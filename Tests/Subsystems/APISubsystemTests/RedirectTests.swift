import APISubsystem
import FleetModel
import Foundation
import Synchronization
import Testing

extension ServerTests {
    /// One server with two names. For limits these are two hosts.
    @Suite("Redirects and limits", .timeLimit(.minutes(30)))
    struct RedirectTests {
        /// A call to 127.0.0.1 that redirects to a path on localhost.
        private func throughRedirect(_ url: String, to path: String, timeoutMilliseconds: Int? = nil) throws
            -> RequestParameters
        {
            let target = other(url) + path
            let query = try #require(target.addingPercentEncoding(withAllowedCharacters: .alphanumerics))
            return RequestParameters(
                url: "\(url)/to?url=\(query)", timeoutMilliseconds: timeoutMilliseconds, followRedirects: 1)
        }

        private func other(_ url: String) -> String { url.replacing("127.0.0.1", with: "localhost") }

        /// A running call.
        private final class Call: Sendable {
            let task: Task<Int, any Error>
            private let ended = Mutex(false)

            init(_ body: @escaping @Sendable () async throws -> Int) {
                task = Task { try await body() }
            }

            /// Waits until the condition is true, or the call has ended.
            func until(_ isSo: () -> Bool) async {
                Task {
                    _ = await task.result
                    ended.withLock { $0 = true }
                }
                while !isSo() && !ended.withLock({ $0 }) { await Task.yield() }
                #expect(isSo())
            }
        }

        @Test("Each hop counts as a call to its host, and in the total")
        func spent() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits()
            try await withAPI { api async throws in
                let output = try await api.call(try throughRedirect(url, to: "/echo"), context(limits: limits))
                #expect(output.finalURL == "\(other(url))/echo")
            }
            #expect(limits.spent["api.host.127.0.0.1"] == 1)
            #expect(limits.spent["api.host.localhost"] == 1)
            #expect(limits.spent["api.all"] == 2)
        }

        @Test("A redirect cannot reach a host that the fleet has stopped calling")
        func closed() async throws {
            try await WebService.with { service async throws in
                let limits = InMemoryLimits()
                limits.close("api.host.localhost", for: .seconds(600))
                try await withAPI { api async throws in
                    let call = try throughRedirect(service.url, to: "/echo")
                    #expect(try await api.failure(call, context(limits: limits)).code == "limit.closed")
                }
                #expect(try await service.counts().requests == 1)
            }
        }

        @Test("Retry-After applies to the host that sent it, not to the one that redirected")
        func pause() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits()
            try await withAPI { api async throws in
                let call = try throughRedirect(url, to: "/status/429?after=600")
                #expect(try await api.failure(call, context(limits: limits)).code == "api.429")
            }
            #expect(limits.closed.keys.map { $0.hasPrefix("api.pause.localhost.sender.") } == [true])
        }

        @Test(
            "Redirects need a slot of their host, and hosts that redirect to each other cause no deadlock")
        func permits() async throws {
            let url = try await WebService.shared.value.url
            let limits = InMemoryLimits(concurrency: ["api.host.localhost": 1, "api.host.127.0.0.1": 1])
            try await withAPI { api async throws in
                let permit = try await limits.enter("api.host.localhost", within: .zero)
                let call = try throughRedirect(url, to: "/echo")
                let waiting = Call { try await api.call(call, context(limits: limits)).status }
                await waiting.until { limits.spent["api.host.127.0.0.1"] != nil }
                // The call waits for the second host, and has released its slot of the first.
                let direct = try await LimitBound.$waitDefault.withValue(.seconds(600)) {
                    try await api.call(RequestParameters(url: "\(url)/echo"), context(limits: limits))
                }
                #expect(direct.status == 200)
                limits.leave(permit)
                #expect(try await waiting.task.value == 200)
            }
        }

        @Test("The limit on connections to a host also applies to redirects")
        func connections() async throws {
            let url = try await WebService.shared.value.url
            try await withAPI(try localSettings { $0.connectionsPerHost = 1 }) { api async throws in
                let silent = RequestParameters(url: "\(other(url))/silence", timeoutMilliseconds: 240_000)
                let holder = Call { try await api.call(silent).status }
                await holder.until { api.load.active > 0 }
                let call = try throughRedirect(url, to: "/echo")
                let waiting = Call { try await api.call(call).status }
                await waiting.until { api.load.waiting > 0 }
                #expect(
                    api.load.active == 1, "a call that waits for the second host must not hold a slot of the first")
                holder.task.cancel()
                #expect(try await waiting.task.value == 200)
                await #expect(throws: (any Error).self) { try await holder.task.value }
            }
        }

        @Test("A circuit breaker stops redirects to the failing host, and not calls to the redirecting one")
        func breaker() async throws {
            try await WebService.with { service async throws in
                let settings = try localSettings { settings in
                    settings.breaker.callsMin = 5
                    settings.breaker.window = .seconds(600)
                    settings.breaker.coolDown = .seconds(600)
                }
                try await withAPI(settings) { api async throws in
                    let call = try throughRedirect(service.url, to: "/status/500")
                    for _ in 0..<5 { #expect(try await api.failure(call).code == "api.500") }
                    #expect(try await api.failure(call).code == "api.circuit-open")
                    #expect(api.breakers.map { "http://\($0.host)" } == [other(service.url)])
                    #expect(try await api.call(RequestParameters(url: "\(service.url)/echo")).status == 200)
                }
                #expect(try await service.counts().requests == 12, "five of two hops, one of one, and the last")
            }
        }

        @Test("An executed POST is not repeated if its redirect fails")
        func doneBefore() async throws {
            let url = try await WebService.shared.value.url
            try await withAPI { api async throws in
                var call = try throughRedirect(url, to: "/status/502")
                #expect(try await api.failure(call).kind == .transient)
                call.method = "POST"
                let end = try await api.failure(call)
                #expect((end.kind, end.code) == (.unsafe, "api.502"))
            }
        }

        @Test("All hops share one time limit")
        func time() async throws {
            let url = try await WebService.shared.value.url
            // Each single hop would be fast enough.
            let call = RequestParameters(
                url: "\(url)/hops/10?wait=0.2", timeoutMilliseconds: 1_000, followRedirects: 10)
            #expect(try await failure(call).code == "api.timeout")
        }

        @Test("The body of a redirect is ignored, even if it is endless")
        func endless() async throws {
            let url = try await WebService.shared.value.url
            let output = try await call(
                RequestParameters(url: "\(url)/endless?status=302&to=/echo", followRedirects: 1))
            #expect(output.finalURL == "\(url)/echo")
        }
    }
}
