// The login. The server exchanges a token for a cookie, which scripts cannot read.
import { post, refusal } from "./api.js";
import { button, closeDialog, copy, dialog, facts, field, notes } from "./parts.js";
import { h } from "./preact.js";
import { feed, me, newSession } from "./source.js";
import { redraw, set, toast } from "./state.js";
import { capital } from "./words.js";

let typed = "", problem = "", busy = false;
/** The identity that an invitation has yielded, until the user has saved its token. */
let issued = /** @type {{name: string, token: string} | null} */ (null);

/** The tokens that were drawn for invitations. A retry after a lost answer must send the same one. */
const drawn = new Map();

/** @param {string} invitation */
function tokenFor(invitation) {
  const fingerprint = /^\s*mi1-(\w+)\w{52}/.exec(invitation)?.[1];
  if (fingerprint && !drawn.has(invitation)) {
    drawn.set(invitation, "mt1-" + fingerprint + Array.from(crypto.getRandomValues(new Uint8Array(52)), (b) => (b % 32).toString(32)).join(""));
  }
  return drawn.get(invitation);
}

/** @param {string} token A token, an invitation, or the ticket in a link of `muster ui`. */
export async function logIn(token) {
  busy = feed.locked = true;
  problem = "";
  redraw();
  try {
    const response = await post("/login", JSON.stringify({ token, newToken: tokenFor(token) }));
    issued = response.status === 200 ? await response.json() : null;
    typed = "";
  } catch (error) {
    problem = capital(refusal(error).message);
  }
  busy = false;
  if (typed) redraw();
  else newSession(Boolean(issued)); // also after a used link: the browser may have a session
}

/** @param {() => void} submit @param {string} title @param {Children[]} body */
const form = (submit, title, ...body) => h("form", {
  key: title, class: "card login", method: "post",
  onSubmit: (/** @type {Event} */ e) => {
    e.preventDefault();
    submit();
  },
}, h("h1", null, title), body);

function proceed() {
  issued = null;
  newSession(false);
}

/** @param {HTMLElement | null} input */
const focus = input => input?.focus();

/** @param {{again: boolean}} props */
export function Login({ again }) {
  if (issued) { // the fields let a password manager offer to save the token
    return form(proceed, "Save your token",
      notes(["The invitation has now been used. You need this token for your next login, and it is shown only once."]),
      copy(issued.token),
      field("Name", issued.name, redraw, { name: "username", autocomplete: "username" }),
      field("Token", issued.token, redraw, { name: "password", type: "password", autocomplete: "new-password" }),
      h("div", { class: "acts" }, h("button", { class: "button main" }, "Continue")));
  }
  return form(() => logIn(typed), again ? "Your session has ended" : "Log in",
    field("Token or invitation", typed, value => { typed = value; }, {
      name: "password", type: "password", autocomplete: "current-password", required: true, ref: focus,
    }),
    problem && h("p", { class: "ink failed", role: "alert" }, problem),
    h("div", { class: "acts" }, h("button", { class: "button main", disabled: busy }, "Log in")),
    notes(["If you can use the command line, this opens a link that logs you in:"]), copy("muster ui"),
    notes(["Otherwise, an operator can invite you:"]), copy("muster access add NAME --role reader"));
}

async function logOut() {
  closeDialog();
  try {
    await post("/logout", "");
    newSession(true);
  } catch (error) {
    toast("Cannot log out: " + refusal(error).message);
  }
}

export function account() {
  const { name, grant } = me();
  set({
    dialog: () => dialog("Account", h("h2", null, name),
      facts([["Role", grant?.role?.replace("ROLE_", "").toLowerCase()], ["Team", grant?.team],
        ["Unix user", grant?.unixUser], ["Server", location.host]]),
      h("div", { class: "acts" }, button("Close", closeDialog), button("Log out", logOut))),
  });
}
