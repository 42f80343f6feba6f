import DevTools
import FeatureTestKit
import FleetModel
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("The frame of the pages", .wholeProduct, .long, .serialized, .timeLimit(.minutes(30)))
struct FramePageTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]

    @Test("The header has one row at any width, and the keyboard reaches every page")
    func menu() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/activity", showing: "Activity")
                for width in [320, 400, 800, 1_120, 1_600] {
                    try await visitor.resize(width: width)
                    try await visitor.wait("innerWidth === \(width)")
                    let fits = """
                        [...document.querySelectorAll("body > header *")].map((part) => part.getBoundingClientRect())
                          .every((box) => box.bottom <= 50 && box.right <= innerWidth)
                        """
                    #expect(try await visitor.value(fits) == "true", "\(width)")
                    try await visitor.value("$('[popovertarget]').focus()")
                    try await visitor.press("Enter", text: "\r", code: 13)
                    try await visitor.wait("$('#menu:popover-open')")
                    let shown = try await visitor.value(
                        "[...document.querySelectorAll('nav a')].filter((link) => link.checkVisibility()).map((link) => link.text)"
                    )
                    #expect(shown.hasPrefix("Overview,Jobs,") && shown.contains("Activity,Lessons,Services"))
                    #expect(
                        try await visitor.value("document.querySelectorAll('#menu a').length")
                            == "\(shown.split(separator: ",").count)")
                    try await visitor.value("$('#menu').hidePopover()")
                }
            }
        }
    }

    @Test("Placeholders have a contrast of 4.5, and the borders of fields one of 3, in light and dark")
    func contrast() async throws {
        let flaws = """
            (() => {
              const luminance = (colour) => colour.match(/[\\d.]+/g).slice(0, 3).map((byte) => byte / 255)
                .map((part) => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4)
                .reduce((sum, part, index) => sum + part * [0.2126, 0.7152, 0.0722][index], 0) + 0.05;
              const ratio = (one, other) => Math.max(luminance(one) / luminance(other), luminance(other) / luminance(one));
              const page = getComputedStyle(document.body).backgroundColor;
              return [...document.querySelectorAll("input:not([type=hidden], [type=checkbox]), select, textarea")].filter((field) => {
                const style = getComputedStyle(field), hint = getComputedStyle(field, "::placeholder");
                return Math.min(ratio(style.borderTopColor, style.backgroundColor), ratio(style.borderTopColor, page)) < 3
                  || field.placeholder && (hint.opacity < 1 || ratio(hint.color, style.backgroundColor) < 4.5);
              }).map((field) => field.name);
            })()
            """
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            try await Visitor.use(web.url) { visitor in
                for (path, text) in ["/jobs": "Jobs", "/runs": "Runs", "/limits": "Set a limit"] {
                    try await visitor.open(path, showing: text)
                    var backgrounds: Set<String> = []
                    for scheme in ["light", "dark"] {
                        _ = try await visitor.tab.session.send(
                            "Emulation.setEmulatedMedia",
                            ["features": [["name": "prefers-color-scheme", "value": scheme]] as [[String: String]]])
                        backgrounds.insert(try await visitor.value("getComputedStyle(document.body).backgroundColor"))
                        #expect(try await visitor.value(flaws) == "", "\(path), \(scheme)")
                    }
                    #expect(backgrounds.count == 2)
                }
            }
        }
    }

    @Test("No page of an empty fleet tells the reader to run a command")
    func noCommands() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            let client = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            let paths = [
                "/sign-in", "/jobs", "/runs", "/run?name=none", "/failures", "/backlog", "/workers", "/schedules",
                "/limits", "/activity", "/lessons", "/questions", "/services", "/classes",
            ]
            for path in paths {
                let text = try await client.get(path).text
                #expect(!text.contains("<code>gaia ") && !text.contains(": gaia "), "\(path)")
            }
        }
    }
}
