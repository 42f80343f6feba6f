import BrowserPool
import DevTools
import Glibc
import Synchronization
import TestSupport
import Testing

/// Records numbers in order.
private final class Journal: Sendable {
    private let noted = Mutex<[Int]>([])
    var numbers: [Int] { noted.withLock { $0 } }
    func note(_ number: Int) { noted.withLock { $0.append(number) } }
}

extension Browsers {
    @Test("Tabs are lent first come, first served, and waiting has a time limit, a length limit and can be cancelled")
    func order() async throws {
        try await Self.withPool {
            $0.tabsMax = 1
            $0.warmTabs = 0
            $0.waitingMax = 3
        } _: { pool in
            let served = Journal()
            try await withThrowingTaskGroup(of: Void.self) { group in
                try await pool.withTab { _ in
                    for number in 1...3 {
                        group.addTask {
                            try await pool.withTab { _ in served.note(number) }
                        }
                        try await eventually("it waits") { pool.status.waiting == number }
                    }
                    #expect(await poolReason { try await pool.withTab { _ in } } == .exhausted, "too many are waiting")
                }
                try await group.waitForAll()
            }
            #expect(served.numbers == [1, 2, 3])
            try await pool.withTab { _ in
                let short = await poolReason { try await pool.withTab(within: .milliseconds(50)) { _ in } }
                #expect(short == .exhausted)
                let task = Task { await poolReason { try await pool.withTab { _ in } } }
                try await eventually("it waits") { pool.status.waiting == 1 }
                task.cancel()
                #expect(await task.value == .cancelled)
                #expect(pool.status.waiting == 0)
            }
            #expect(pool.status.leases == 5)
        }
    }

    @Test("Closing a pool fails running and waiting jobs, and leaves no process and no file")
    func closing() async throws {
        var tree: [SeenProcess] = []
        try await Self.withPool {
            $0.tabsMax = 1
        } _: { pool in
            let user = Task {
                try await pool.withTab { tab in
                    await reason { try await tab.session.evaluate("new Promise(() => 0)") }
                }
            }
            try await eventually("it has a tab") { pool.status.leased == 1 }
            let waiter = Task { await poolReason { try await pool.withTab { _ in } } }
            try await eventually("it waits") { pool.status.waiting == 1 }
            tree = SeenProcess.tree(try #require(pool.browserProcesses.first))
            await pool.close()
            #expect(try await user.value == .closed)
            #expect(await waiter.value == .closed)
            #expect(await poolReason { try await pool.withTab { _ in } } == .closed)
        }
        #expect(tree.count > 2 && !tree.contains { $0.isAlive })
    }

    @Test("Many leases leak no tabs, contexts, processes or descriptors", .long)
    func manyLeases() async {
        // In a separate process, where nothing else opens files.
        await #expect(processExitsWith: .success) { try await Browsers.leaseMany() }
    }

    static func leaseMany() async throws {
        try await PageServer.with { _ in
            .page("<title>page</title>")
        } _: { server in
            try await Self.withPool {
                $0.warmTabs = 2
            } _: { pool in
                func lease() async throws {
                    try await pool.withTab { tab in
                        try await tab.open(server.url)
                        #expect(try await tab.value("document.title") == "page")
                    }
                }
                func rest() async throws {
                    try await eventually("it is idle") { pool.status.tabs == 2 && pool.status.warm == 2 }
                }
                func counts() async throws -> [Int] {
                    let targets = try await pool.withTab {
                        try await $0.browser.send("Target.getTargets", as: Targets.self).targetInfos.count
                    }
                    try await rest()
                    let process = try #require(pool.browserProcesses.first)
                    let descriptors = (0..<4_096).count { fcntl(Int32($0), F_GETFD) >= 0 }
                    return [targets, SeenProcess.tree(process).count, descriptors]
                }
                for _ in 0..<3 { try await lease() }
                let before = try await counts()
                #expect(before[1] > 4, "the count includes the children of the browser, or it could not show a leak")
                for _ in 0..<25 {
                    try await withThrowingDiscardingTaskGroup { group in
                        for _ in 0..<2 { group.addTask { try await lease() } }
                    }
                }
                try await eventually("all counts are as before") {
                    // Chromium ends some of its own processes, such as that for storage, when they are idle.
                    try zip(await counts(), before).allSatisfy { $0 <= $1 + 1 }
                }
                #expect(pool.status.leases > 50 && pool.status.instanceCrashes == 0)
            }
        }
    }
}
