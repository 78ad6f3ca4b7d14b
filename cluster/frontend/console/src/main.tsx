import { render } from "preact";
import "./ui/base.css";
import { RequireLogin } from "./login/login";
import { Shell } from "./shell";

const root = document.getElementById("app");
if (root) render(<RequireLogin><Shell /></RequireLogin>, root);
