import BrowserPool
import DevTools
import Foundation
import Glibc
import Synchronization
import TestSupport
import Testing

extension Browsers {
    @Test("A page that crashes fails only its own job")
    func crash() async throws {
        try await PageServer.with { _ in
            .page("page")
        } _: { server in
            try await Self.withPool { pool in
                try await pool.withTab { neighbour in
                    try await neighbour.open(server.url)
                    try await pool.withTab { tab in
                        try await tab.open(server.url)
                        try await tab.session.send("Runtime.enable")
                        let spoken = tab.session.events(Runtime.ConsoleAPICalled.self)
                        async let waiting = reason {
                            try await tab.session.evaluate("console.log('in'); globalThis.kept = new Promise(() => 0)")
                        }
                        for await _ in spoken { break }
                        async let crash = reason { try await tab.session.send("Page.crash") }
                        #expect(await waiting == .crashed)
                        #expect(await crash == .crashed)
                        #expect(await reason { try await tab.session.evaluate("1") } == .crashed)
                    }
                    #expect(try await neighbour.value("document.body.innerText") == "page")
                    #expect(try await pool.works())
                }
                #expect(pool.status.tabCrashes == 1 && pool.status.instanceCrashes == 0)
            }
        }
    }

    @Test("A page in an endless loop does not affect others, and its process ends with its lease")
    func endlessLoop() async throws {
        try await Self.withPool { pool in
            let (process, busy) = try await pool.withTab { (tab: BrowserTab) async throws -> (Int32, [SeenProcess]) in
                // The command times out, and the page continues its loop.
                let loop = "while (true) {}"
                #expect(await reason { try await tab.session.evaluate(loop, within: .milliseconds(300)) } == .timeout)
                let process = try #require(pool.browserProcesses.first)
                return (process, SeenProcess.tree(process))
            }
            #expect(try await pool.works())
            try await eventually("its tab is closed") { pool.status.tabs == 1 && pool.status.warm == 1 }
            #expect(pool.browserProcesses == [process], "it is still the same browser")
            // The looping process has ended. The only renderer left is that of the warm tab.
            try await eventually("its process has ended") {
                SeenProcess.tree(process).count { $0.text("cmdline").contains("--type=renderer") } == 1
            }
            // A process loses its command line a moment before it ends.
            try await eventually("it is gone") { busy.contains { !$0.isAlive } }
        }
    }

    @Test("A script in an endless loop can be stopped, and its page still works")
    func terminate() async throws {
        try await Self.withPool { pool in
            try await pool.withTab { tab in
                try await tab.session.send("Runtime.enable")
                let spoken = tab.session.events(Runtime.ConsoleAPICalled.self)
                async let loop = tab.session.evaluate("console.log('in'); while (true) {}")
                // If this is sent before the script runs, it stops nothing.
                for await _ in spoken { break }
                try await tab.session.send("Runtime.terminateExecution")
                _ = try? await loop
                // `try?`: the browser reports the stop either as an answer or as an error.
                #expect(try await tab.value("1 + 1", as: Int.self) == 2)
            }
        }
    }

    @Test("If a browser is killed, only its own jobs fail, and it is replaced")
    func killed() async throws {
        try await Self.withPool {
            $0.instancesMax = 2
            $0.tabsPerInstanceMax = 1
            $0.warmTabs = 0
        } _: { pool in
            try await pool.withTab { one in
                let first = try #require(pool.browserProcesses.first)
                let tree = SeenProcess.tree(first)
                #expect(tree.count > 2)
                try await pool.withTab { two in
                    async let waiting = reason { try await one.session.evaluate("new Promise(() => 0)") }
                    #expect(kill(first, SIGKILL) == 0)
                    #expect(await waiting == .closed)
                    #expect(try await two.value("1 + 1", as: Int.self) == 2)
                    try await eventually("all its processes have ended") { !tree.contains { $0.isAlive } }
                    #expect(try await pool.works())
                    #expect(!pool.browserProcesses.contains(first))
                }
                #expect(pool.status.instanceCrashes == 1)
            }
        }
    }

    @Test("A browser that hangs is replaced", .long)
    func hung() async throws {
        try await Self.withPool {
            $0.checkInterval = .milliseconds(300)
            $0.checkTimeout = .seconds(25)
        } _: { pool in
            let first = try await pool.withTab { tab in
                let first = try #require(pool.browserProcesses.first)
                #expect(kill(first, SIGSTOP) == 0)
                #expect(await reason { try await tab.session.evaluate("1") } == .closed)
                return first
            }
            #expect(try await pool.works())
            #expect(!pool.browserProcesses.contains(first) && SeenProcess(first) == nil)
            #expect(pool.status.instanceCrashes == 1)
        }
    }

    @Test("A browser is replaced after its number of leases, once all its tabs are returned", .long)
    func recycling() async throws {
        try await Self.withPool {
            $0.instancesMax = 2
            $0.leasesPerInstanceMax = 3
        } _: { pool in
            var seen: Set<Int32> = []
            try await pool.withTab { (longest: BrowserTab) async throws in
                let first = pool.browserProcesses
                for _ in 0..<5 {
                    // During the lease, because a third browser replaces the second after its last one.
                    try await pool.withTab { (tab: BrowserTab) async throws in
                        #expect(try await tab.value("1 + 1", as: Int.self) == 2)
                        seen.formUnion(pool.browserProcesses)
                    }
                }
                #expect(pool.status.recycles == 1 || pool.status.recycles == 2)
                #expect(Set(first).isSubset(of: Set(pool.browserProcesses)), "one is in use")
                #expect(try await longest.value("1 + 1", as: Int.self) == 2)
            }
            #expect(seen.count == 2)
            try await eventually("only one browser runs") { pool.status.instances == 1 }
            #expect(pool.status.instanceCrashes == 0)
        }
    }

    @Test("A browser that uses too much memory gets no more leases, and its running job continues")
    func memory() async throws {
        let measured = try await Self.withPool {
            $0.checkInterval = .milliseconds(100)
        } _: { pool in
            try await pool.withTab { tab in
                #expect(try await tab.value("1 + 1", as: Int.self) == 2)
                // A browser that is still starting uses less memory than later.
                var steady = (bytes: 0, since: ContinuousClock.now)
                try await eventually("all its processes are measured, and their memory is stable") {
                    let bytes = pool.status.memoryBytes
                    if abs(bytes - steady.bytes) > steady.bytes / 20 { steady = (bytes, .now) }
                    return bytes > 0 && pool.status.processes > 4 && .now - steady.since > .seconds(1)
                }
            }
            return pool.status.memoryBytes
        }
        #expect((30 << 20)...(2 << 30) ~= measured)
        // Pages that it shares with other browsers count only in part, so it can be much smaller or larger than the first one.
        let limit = measured * 3
        try await Self.withPool {
            $0.instancesMax = 2
            $0.checkInterval = .milliseconds(100)
            // At twice the limit it would be killed at once.
            $0.instanceMemoryBytesMax = limit
        } _: { pool in
            try await pool.withTab { tab in
                let fill = "(globalThis.kept = new Uint8Array(\(limit)).fill(1)).length"
                #expect(try await tab.value(fill, as: Int.self) == limit)
                try await eventually("it is recycled") { pool.status.recycles > 0 }
                #expect(try await tab.value("1 + 1", as: Int.self) == 2)
            }
            #expect(pool.status.instanceCrashes == 0)
        }
    }

    @Test("If a browser cannot start, the job gets an error, and the next job tries again")
    func noStart() async throws {
        try await Self.withPool {
            $0.executable = "/bin/false"
        } _: { pool in
            for _ in 0..<2 { #expect(await poolReason { try await pool.withTab { _ in } } == .launchFailed) }
        }
    }

    @Test("As root, a pool needs another user for its browsers", .enabled(if: geteuid() == 0))
    func root() async throws {
        let settings = try Self.settings { $0.user = .own }
        #expect(await poolReason { _ = try BrowserPool(settings) } == .notSandboxed)
        try await Self.withPool {
            $0.user = .own
            $0.sandbox = .off
        } _: { (pool: BrowserPool) async throws in
            #expect(try await pool.works())
        }
    }

    @Test("A machine without user namespaces runs browsers only if the sandbox is off")
    func noNamespaces() async throws {
        let pool = try await Self.withParent { parent in
            // A program that prints Chromium's error message.
            let program = "\(parent)/chromium"
            let text = "#!/bin/sh\necho 'FATAL: No usable sandbox! Update your kernel' >&2\nexit 1\n"
            try text.write(toFile: program, atomically: false, encoding: .utf8)
            chmod(program, 0o755)
            return try await Self.withPool {
                $0.executable = program
            } _: { pool in
                await poolReason { try await pool.withTab { _ in } }
            }
        }
        #expect(pool == .notSandboxed)
    }
}
