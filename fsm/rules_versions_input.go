package fsm

// Before, an operator could add the private labels to a colleague's private world. The refusal of
// another value quoted the present one.
const privateLabelsNeedOwner = version5
