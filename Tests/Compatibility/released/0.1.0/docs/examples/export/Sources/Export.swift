import Foundation
import GAIAFleet

/// The whole task. Each call is a child job, which any worker can run. This job holds no worker while it waits for one.
struct Export: JobParameters {
    typealias Output = Summary
    static let type: JobType = "export.orders.v1"

    /// The shop's address, such as `http://127.0.0.1:8765`.
    var shop: String

    struct Summary: Codable {
        var orders = 0, cents = 0, reminders = 0
    }

    func run(in job: JobContext) async throws -> Summary {
        let folder = "data:exports/\(job.key)"
        let (orders, catalogue) = ("\(folder)/orders.csv", "\(folder)/catalogue.pdf")
        let (cover, bundle) = ("\(folder)/cover.png", "\(folder)/orders.bundle")

        // The large download runs while the orders are exported and read.
        let (_, summary) = try await job.all(
            "gather",
            {
                try await job.call(
                    "download", "network.download.v1",
                    ["url": "\(shop)/api/catalogue.pdf", "path": "\(catalogue)", "credentials": ["shop-api"]])
            },
            {
                try await signIn(job)
                try await inAdmin(
                    job, "export",
                    steps: [
                        ["do": "goto", "url": "\(shop)/admin/shop/order/"],
                        ["do": "click", "selector": "#export", "download": ["file": "\(orders)"]],
                    ])
                return try await remind(job, orders: orders, disputed: try await disputedOrders(job))
            })

        try await job.call(
            "draw-cover", "process.run.v1",
            ["command": "cover", "inputs": ["pdf": "\(catalogue)"], "outputs": ["png": "\(cover)"]])
        try await job.call(
            "archive", "process.run.v1",
            [
                "command": "archive", "inputs": ["orders": "\(orders)", "catalogue": "\(catalogue)"],
                "outputs": ["bundle": "\(bundle)"],
            ])

        try await job.call(
            "upload-archive", "api.request.v1",
            [
                "url": "\(shop)/api/documents/", "method": "POST", "credentials": ["shop-api"],
                "multipart": [["name": "file", "file": "\(bundle)"]],
            ])
        // A form sends no Idempotency-Key. The shop recognises a repeat by its reference.
        try await inAdmin(
            job, "upload-cover",
            steps: [
                ["do": "goto", "url": "\(shop)/admin/shop/document/add/"],
                ["do": "type", "selector": "#id_reference", "text": "\(job.idempotencyKey)/cover"],
                ["do": "upload", "selector": "#id_file", "files": ["\(cover)"]],
                ["do": "click", "selector": "[name=_save]"],
                ["do": "wait", "text": "was added successfully"],
                ["do": "screenshot"],
            ])
        try await job.call(
            "announce", "api.request.v1",
            [
                "url": "\(shop)/webhook/", "method": "POST", "credentials": ["shop-webhook"],
                "json": ["type": "export.finished", "data": JSONLiteral(summary)],
            ])
        return summary
    }

    /// Only the workers have the password. The fleet keeps the session's cookies under the name `shop-admin`.
    private func signIn(_ job: JobContext) async throws {
        let steps: JSONLiteral = [
            ["do": "goto", "url": "\(shop)/admin/"],
            ["do": "type", "selector": "#id_username", "text": "fleet"],
            ["do": "type", "selector": "#id_password", "credential": "shop-password"],
            ["do": "click", "selector": "[type=submit]"],
            ["do": "wait", "selector": "#user-tools"],
        ]
        try await job.call(
            "sign-in", "browser.script.v1",
            ["steps": steps, "retry": "always", "save_sign_in": ["name": "shop-admin", "ttl_seconds": 86_400]])
    }

    /// By default a script that has clicked is not repeated after a crash. These scripts can be, because a repeat does no harm.
    private func inAdmin(_ job: JobContext, _ name: String, steps: JSONLiteral) async throws {
        try await job.call(
            name, "browser.script.v1",
            [
                "steps": steps, "page": ["sign_in": "shop-admin"], "retry": "always",
                "step_timeout_ms": 120_000, "timeout_ms": 300_000,
            ])
    }

    /// Follows the pages of the shop's API.
    private func disputedOrders(_ job: JobContext) async throws -> [Int] {
        struct Response: Decodable { var body: String }
        struct Dispute: Decodable { var order: Int }
        struct Page: Decodable { var results: [Dispute], next: String? }

        var (orders, url) = ([Int](), "\(shop)/api/disputes/")
        for number in 1... {
            let response = try await job.call(
                "disputes-\(number)", "api.request.v1", ["url": "\(url)", "credentials": ["shop-api"]],
                as: Response.self)
            let page = try JSONDecoder().decode(Page.self, from: Data(response.body.utf8))
            orders += page.results.map(\.order)
            guard let next = page.next else { break }
            url = next
        }
        return orders
    }

    /// Each attempt of a job reads the results of all its earlier steps. So each page is a job of its own, which returns only sums.
    private func remind(_ job: JobContext, orders: String, disputed: [Int]) async throws -> Summary {
        var page = RemindPage(shop: shop, path: orders, disputed: disputed)
        var summary = Summary()
        for number in 1... {
            let done = try await job.call("page-\(number)", page)
            summary.orders += done.orders
            summary.cents += done.cents
            summary.reminders += done.reminders
            guard let next = done.next else { break }
            page.cursor = next
        }
        return summary
    }
}
